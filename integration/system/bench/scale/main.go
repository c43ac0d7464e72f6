// Command scale measures the broker's memory, open files, CPU time and restart time with
// large backlogs and many connections, retained messages and sessions.
package main

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
)

// options are the sizes of the scenarios.
type options struct {
	bin      string
	dir      string
	keep     bool
	messages int
	idle     int
	retained int

	onlyLogins, onlyUploads bool

	wearTime time.Duration
	segments int

	mosquitto        string
	devices, workers int
	phases           string
	idleTime         time.Duration
	profiles         string
	profileSeconds   int
}

// scenarios lists the scenarios in run order.
var scenarios = []struct {
	name string
	run  func(*options) error
}{
	{"priority-backlog", priorityBacklog},
	{"idle", idleConnections},
	{"retained", manyRetained},
	{"fleet", fleetBesideMosquitto},
	{"fleet-backend", fleetBesideBackend},
	{"wear", diskWear},
	{"history", longHistory},
	{"history-readings", singleReadings},
	{"history-failover", backlogAcrossFailover},
	{"storms", storms},
}

func main() {
	var o options
	flag.StringVar(&o.bin, "bin", "bin/trivium", "path of the trivium binary")
	flag.StringVar(&o.dir, "dir", os.TempDir(), "parent directory of the data directories")
	flag.BoolVar(&o.keep, "keep", false, "keep the data and the log of each node, and print its command line")
	flag.IntVar(&o.messages, "messages", 5_000_000, "messages per backlog")
	flag.IntVar(&o.idle, "idle", 15_000, "idle MQTT connections")
	flag.IntVar(&o.retained, "retained", 1_000_000, "retained messages")
	flag.BoolVar(&o.onlyLogins, "only-logins", false, "run only the storms of failed logins and handshakes")
	flag.BoolVar(&o.onlyUploads, "only-uploads", false, "run only the storm of large uploads")
	flag.IntVar(&o.segments, "segments", 16_000, "segments of the history")
	flag.DurationVar(&o.wearTime, "wear-time", time.Minute, "length of each case of the wear scenario")
	flag.StringVar(&o.mosquitto, "mosquitto", "/usr/sbin/mosquitto",
		"path of the mosquitto binary; empty to skip the comparisons")
	flag.IntVar(&o.devices, "devices", 100_000, "persistent sessions of the fleet")
	flag.IntVar(&o.workers, "workers", 200, "devices that are connected at a time")
	flag.StringVar(&o.phases, "phases", fleetPhases, "phases of the fleet; create always runs")
	flag.DurationVar(&o.idleTime, "idle-time", 20*time.Second, "length of the fleet's idle phase")
	flag.StringVar(&o.profiles, "profiles", "",
		"`directory` for a CPU and a heap profile of each phase of the fleet or a history")
	flag.IntVar(&o.profileSeconds, "profile-seconds", 10, "length of a CPU profile, from the start of its phase")
	flag.Parse()
	for phase := range strings.SplitSeq(o.phases, ",") {
		if !slices.Contains(strings.Split(fleetPhases, ","), phase) {
			fmt.Fprintf(os.Stderr, "-phases: %q is not one of %s\n", phase, fleetPhases)
			os.Exit(2)
		}
	}
	failed := false
	for _, s := range scenarios {
		if flag.NArg() > 0 && !slices.Contains(flag.Args(), s.name) {
			continue
		}
		fmt.Printf("== %s\n", s.name)
		if err := s.run(&o); err != nil {
			fmt.Printf("FAILED: %s\n", strings.TrimSpace(err.Error()))
			failed = true
		}
	}
	if failed {
		os.Exit(1)
	}
}

// report prints one measurement.
func report(what, format string, args ...any) {
	fmt.Printf("%-44s %s\n", what, fmt.Sprintf(format, args...))
}
