package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

const (
	// idleCores is the most that other work may use of an idle machine.
	idleCores = 0.1
	// idleSample is the time for which the machine must be idle before a part, and idlePatience the longest wait for that.
	idleSample   = 2 * time.Second
	idlePatience = 2 * time.Minute
	// tick is the unit of CPU time in /proc.
	tick = 10 * time.Millisecond
)

// brokerSources are the Git pathspecs of what the binary is built from.
var brokerSources = []string{
	"cmd", "kernel", "metasvc", "protocols", "sharegroup", "storage", "go.mod", "go.sum", ":!*_test.go", ":!*.md",
}

// checkConditions returns when figures may be saved: the broker is that of a commit, its syncs reach a disk, and the
// machine is idle.
func checkConditions(ctx context.Context, setting results.Setting) error {
	if setting.Commit == "" || runtime.GOOS != "linux" {
		return errors.New("saving figures needs Linux and a Git checkout")
	}
	if changed := output("git", append([]string{"status", "--porcelain", "--"}, brokerSources...)...); changed != "" {
		return fmt.Errorf("the broker has changes that are not committed:\n%s", changed)
	}
	if setting.Machine.FileSystem == "tmpfs" {
		return fmt.Errorf("%s is in memory; set TMPDIR to a directory on a disk", os.TempDir())
	}

	syscall.Sync() // what the last part has left in the page cache would delay the syncs of this one
	return awaitIdle(ctx, cpuOfMachine)
}

// awaitIdle waits until used, which returns a CPU time, grows by no more than idleCores.
func awaitIdle(ctx context.Context, used func() time.Duration) error {
	for sample := 1; ; sample++ {
		before := used()
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(idleSample):
		}

		cores := (used() - before).Seconds() / idleSample.Seconds()
		if cores <= idleCores {
			return nil
		}
		if sample == 1 {
			fmt.Printf("Waiting up to %v for the machine to become idle.\n", idlePatience)
		}
		if time.Duration(sample)*idleSample >= idlePatience {
			return fmt.Errorf(
				"the machine is busy: other work uses %.0f %% of a core, and at most %.0f %% is allowed; TRIAL=1 runs without saving",
				100*cores,
				100*idleCores,
			)
		}
	}
}

// cpuOfMachine returns the time for which the cores have worked, also outside this container; see proc_stat(5).
func cpuOfMachine() time.Duration {
	const user, nice, system, irq, softIRQ = 1, 2, 3, 6, 7
	return sumTicks(strings.Fields(read("/proc/stat")), user, nice, system, irq, softIRQ)
}

// cpuOfOthers returns the CPU time of all other processes; see proc_pid_stat(5). The time of a process that has ended
// passes to its parent, so the sum includes short-lived ones, and leaves out the children of this process once it has
// waited for them. It also leaves out the kernel's threads, which work for the brokers.
func cpuOfOthers() (total time.Duration) {
	const flags, user, system, childUser, childSystem = 6, 11, 12, 13, 14 // after the name
	const kernelThread = 0x00200000

	paths, _ := filepath.Glob("/proc/[0-9]*/stat") // the pattern is valid
	for _, path := range paths {
		stat := read(path)
		fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
		if len(fields) <= childSystem || path == fmt.Sprintf("/proc/%d/stat", os.Getpid()) {
			continue
		}
		if number(fields[flags])&kernelThread == 0 {
			total += sumTicks(fields, user, system, childUser, childSystem)
		}
	}
	return total
}

func sumTicks(fields []string, indexes ...int) (sum time.Duration) {
	for _, i := range indexes {
		if i < len(fields) {
			sum += time.Duration(number(fields[i])) * tick
		}
	}
	return sum
}

// currentSetting returns the commit of the broker, and describes this machine.
func currentSetting() results.Setting {
	return results.Setting{
		Commit: output("git", append([]string{"log", "-1", "--abbrev=8", "--format=%h", "--"}, brokerSources...)...),
		Machine: results.Machine{
			CPU:        cmp.Or(find(`model name\s*: (.*)`, read("/proc/cpuinfo")), runtime.GOARCH),
			Cores:      runtime.NumCPU(),
			MemoryGiB:  int((number(find(`MemTotal:\s*(\d+)`, read("/proc/meminfo"))) + 1<<20 - 1) >> 20),
			System:     "Linux " + find(`^(\d+\.\d+)`, read("/proc/sys/kernel/osrelease")),
			FileSystem: fileSystem(os.TempDir()),
		},
	}
}

// addVersions fills in the versions of the programs that a command line uses.
func addVersions(p *results.Part, argv []string) {
	p.Versions = map[string]string{"Go": strings.TrimPrefix(runtime.Version(), "go")}
	installed := func(flag, files, version string) string {
		i := slices.Index(argv, flag)
		if i < 0 {
			return ""
		}
		paths, _ := filepath.Glob(filepath.Join(argv[i+1], files)) // at worst the version is unknown
		return find(version, strings.Join(paths, " "))
	}
	for program, version := range map[string]string{
		results.RabbitMQ:  installed("-rabbitmq", "conda-meta/*", `rabbitmq-server-([\d.]+)-`),
		"Erlang":          installed("-rabbitmq", "conda-meta/*", `erlang-([\d.]+)-`),
		results.Kafka:     installed("-kafka", "libs/*", `kafka-server-([\d.]+)\.jar`),
		results.Mosquitto: find(`version (\S+)`, output("mosquitto", "-h")),
		"Java":            find(`^\S+ (\S+)`, output("java", "--version")),
		results.FlashMQ:   find(`Version (\S+)`, output(os.Getenv(results.FlashMQVariable), "--version")),
	} {
		if version != "" {
			p.Versions[program] = version
		}
	}
}

// fileSystem returns the type of the file system that holds a directory, and for ext4 whether it has a journal.
func fileSystem(dir string) string {
	mounts := strings.Split(output("findmnt", "--noheadings", "--output", "FSTYPE,SOURCE", "--target", dir), "\n")
	kind, device, _ := strings.Cut(mounts[len(mounts)-1], " ")
	if kind != "ext4" {
		return cmp.Or(kind, "unknown")
	}

	device = strings.TrimSpace(device)
	if target, err := filepath.EvalSymlinks(device); err == nil {
		device = target
	}
	switch strings.TrimSpace(read(filepath.Join("/sys/fs/ext4", filepath.Base(device), "journal_task"))) {
	case "":
		return "ext4"
	case "<none>":
		return "ext4 without a journal"
	}
	return "ext4 with a journal"
}

// read returns the text of a file, or nothing if it cannot be read.
func read(path string) string {
	text, _ := os.ReadFile(path)
	return string(text)
}

// output returns what a program prints, whatever its exit status.
func output(program string, args ...string) string {
	out, _ := exec.Command(program, args...).Output()
	return strings.TrimSpace(string(out))
}

// find returns the first group of the first match, or nothing.
func find(pattern, text string) string {
	if match := regexp.MustCompile(pattern).FindStringSubmatch(text); match != nil {
		return match[1]
	}
	return ""
}

// number returns 0 for text that is not a number.
func number(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}
