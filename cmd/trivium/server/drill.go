package server

import (
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/cmd/trivium/config"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/statefile"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// A drill needs the standby's certificates, logins and bucket, but `trivium promote` knows only the data directory. The
// standby therefore records there at each start how it was configured.
const drillFileName = "drill.json"

// drillSettings is the JSON layout of drill.json. It holds no secrets.
type drillSettings struct {
	WorkDir   string            `json:"work_dir"`  // of the standby, to which its paths may be relative
	Flags     map[string]string `json:"flags"`     // the values by flag
	Listeners map[string]string `json:"listeners"` // the hosts by flag, of the listeners that need a free port
	Variables []string          `json:"variables"` // the names of those that the operator must set
}

// drillOverrides keeps a drill away from the standby's cluster, its advertised addresses, its audit file and its backups.
var drillOverrides = map[string]string{
	"cluster.listen":           "off",
	"cluster.join":             "",
	"cluster.standby":          "false",
	"kafka.advertise":          "",
	"kafka.tls_advertise":      "",
	"kafka.external_listen":    "off",
	"kafka.external_advertise": "",
	"audit.output":             "log",
	"backup.interval":          "0s",
}

// recordDrillSettings writes drill.json to the data directory of a standby.
func recordDrillSettings(loaded *config.Loaded) error {
	workDir, err := os.Getwd()
	if err != nil {
		return err
	}
	d := drillSettings{WorkDir: workDir, Flags: map[string]string{}, Listeners: map[string]string{}}
	if file := loaded.File(); file != "" {
		d.Flags["config"], _ = filepath.Abs(file) // Getwd has succeeded
	}

	sockets := loaded.Config.Sockets()
	for _, s := range loaded.Settings {
		override, isOverridden := drillOverrides[s.Name]
		isListener := slices.ContainsFunc(sockets, func(o config.Socket) bool { return o.Setting == s.Name && !o.Address.Off() })
		isOutsideFile := s.Where == s.Env || s.Where == "--"+s.Flag
		hasFlag := strings.Count(s.Name, ".") == 1 // the sections that a file names have none

		switch {
		case isOverridden && s.Value() != override:
			d.Flags[s.Flag] = override
		case isListener:
			d.Listeners[s.Flag], _, _ = net.SplitHostPort(s.Value()) // Load has checked it
		case isOutsideFile && (s.Secret || !hasFlag):
			d.Variables = append(d.Variables, s.Env)
		case isOutsideFile:
			d.Flags[s.Flag] = s.Value()
		}
	}
	return statefile.Write(vfs.OS(), filepath.Join(loaded.Config.Node.Data, drillFileName), d)
}

// DrillInstructions returns the lines that say how to start a node on the directory of a drill. That node has the settings
// of the standby in standbyDir, and ports that are free now.
func DrillInstructions(standbyDir, drillDir string) (string, error) {
	var d drillSettings
	if err := statefile.Read(vfs.OS(), filepath.Join(standbyDir, drillFileName), &d); err != nil {
		return "", err
	}

	flags := map[string]string{}
	maps.Copy(flags, d.Flags)
	flags["data"] = drillDir
	for flag, host := range d.Listeners {
		l, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
		if err != nil {
			return "", err
		}
		defer l.Close() // only then, so that each listener gets another port
		flags[flag] = net.JoinHostPort(host, strconv.Itoa(l.Addr().(*net.TCPAddr).Port))
	}

	words := []string{"serve"}
	for _, flag := range slices.Sorted(maps.Keys(flags)) {
		words = append(words, "--"+flag+"="+flags[flag])
	}

	text := fmt.Sprintf("Start it on free ports as the standby's user, in the directory %s", d.WorkDir)
	if len(d.Variables) > 0 {
		text += ", with the standby's values in the variables " + strings.Join(d.Variables, ", ")
	}
	return text + ":\n  " + kernel.Command("", words) + "\n", nil
}
