package server

import "runtime/debug"

// Version is the program version. A release sets it at link time. Otherwise it is the version of the module,
// which the go command takes from the argument of `go install` or from git.
var Version string

func init() {
	if Version == "" {
		Version = moduleVersion(debug.ReadBuildInfo())
	}
}

func moduleVersion(info *debug.BuildInfo, ok bool) string {
	if !ok || info.Main.Version == "" || info.Main.Version == "(devel)" {
		return "0.1.0-dev"
	}
	return info.Main.Version
}
