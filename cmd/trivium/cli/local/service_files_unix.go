//go:build unix

package local

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"strconv"
	"syscall"

	"github.com/trivium-mq/trivium/cmd/trivium/config"
)

// checkServiceFiles returns a warning for each file in the settings that root can read, but the node cannot. It takes
// the owner of the data directory for the node's user. It checks nothing unless this process runs as root.
func checkServiceFiles(ctx context.Context, loaded *config.Loaded) (problems config.Problems) {
	data, err := os.Stat(loaded.Config.Node.Data)
	if err != nil || os.Geteuid() != 0 || ownerOf(data).Uid == 0 {
		return nil
	}

	name, credential := accountOf(ownerOf(data))
	for _, s := range loaded.Settings {
		file := s.Value()
		if s.Arg != "file" || file == "" {
			continue
		}

		if _, err := os.Stat(file); err == nil && isUnreadable(ctx, file, credential) {
			problems = append(problems, config.Problem{
				Where:   s.Where,
				Setting: s.Name,
				Text: fmt.Sprintf("the user %s, which owns %s, may not read %s, so a node that runs as that user cannot use it; "+
					"give that user a copy, or access to the file and its directories", name, loaded.Config.Node.Data, file),
				Warning: true,
			})
		}
	}
	return problems
}

// accountOf returns the name, the ID and the groups of a file's owner.
func accountOf(owner *syscall.Stat_t) (name string, credential *syscall.Credential) {
	name = strconv.FormatUint(uint64(owner.Uid), 10)
	credential = &syscall.Credential{Uid: owner.Uid, Gid: owner.Gid}
	account, err := user.LookupId(name)
	if err != nil {
		return name, credential // a container's user often has no entry
	}

	groups, _ := account.GroupIds() // without them, only the directory's group counts
	for _, group := range groups {
		if id, err := strconv.ParseUint(group, 10, 32); err == nil {
			credential.Groups = append(credential.Groups, uint32(id))
		}
	}
	return account.Username, credential
}

// isUnreadable reports whether a user is known to be unable to read a file. It asks in a process of that user, so that
// the answer covers directories, symbolic links and access control lists.
func isUnreadable(ctx context.Context, file string, credential *syscall.Credential) bool {
	test := exec.CommandContext(ctx, "test", "-r", file)
	test.Env = []string{} // root's environment may hold secrets
	test.SysProcAttr = &syscall.SysProcAttr{Credential: credential}

	exit, hasExited := errors.AsType[*exec.ExitError](test.Run())
	return hasExited && exit.ExitCode() == 1
}
