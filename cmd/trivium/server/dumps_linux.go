package server

import (
	"os"

	"golang.org/x/sys/unix"
)

// preventCoreDump keeps messages and keys out of a crash dump if the limit on core files is 0. Linux ignores that limit
// when it pipes dumps to a program, such as Ubuntu's apport; see core(5). Only GOTRACEBACK=crash makes Go dump at all.
// Any other process stays dumpable, so that its user can still inspect it with a debugger or in /proc.
func preventCoreDump() error {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_CORE, &limit); err != nil {
		return err
	}
	if limit.Cur != 0 || os.Getenv("GOTRACEBACK") != "crash" {
		return nil
	}
	return unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0)
}
