package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

// need is something that must be installed or built before a part runs.
type need struct {
	script string
	flag   string // if set, it passes the path that the script prints to the part
	peer   bool   // a baseline replaces it
}

var (
	benchmarks = &need{script: "go test -c -o bin/bench.test ./integration/system/bench"}
	scale      = &need{script: "go build -o bin/scale ./integration/system/bench/scale"}
	bridge     = &need{
		script: `go build -o bin/bridge ./integration/system/bench/bridge && echo "$PWD/bin/bridge"`,
		flag:   "-bridge",
		peer:   true,
	}
	rabbitMQ = &need{script: "sh integration/peers/differential/install.sh", flag: "-rabbitmq", peer: true}
	kafka    = &need{
		script: "sh integration/peers/java/install.sh && sh integration/peers/differential/kafka/install.sh",
		flag:   "-kafka",
		peer:   true,
	}
	mosquitto = &need{
		script: "command -v mosquitto || { apt-get update -qq && apt-get install -y -qq --no-install-recommends mosquitto; }",
		peer:   true,
	}
	mosquittoClients = &need{
		script: "command -v mosquitto_pub || { apt-get update -qq && apt-get install -y -qq --no-install-recommends mosquitto-clients; }",
		peer:   true,
	}
	kafkaTools = &need{script: "sh integration/peers/java/install.sh kafka"}
	perfTest   = &need{script: "sh integration/peers/java/install.sh perftest"}
	superuser  = &need{script: `[ "$(id -u)" = 0 ] || { echo "this part needs root" >&2; exit 1; }`}
)

// prepare meets a need once, and returns the flags that follow from it.
func (s *session) prepare(ctx context.Context, n *need) ([]string, error) {
	flags, done := s.prepared[n]
	if done || (n.peer && s.baseline != "") {
		return flags, nil
	}

	cmd := exec.CommandContext(ctx, "sh", "-c", n.script)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", n.script, err)
	}

	if n.flag != "" {
		lines := strings.Split(strings.TrimSpace(string(out)), "\n")
		flags = []string{n.flag, lines[len(lines)-1]}
	}
	s.prepared[n] = flags
	return flags, nil
}

// command prepares what a part needs, and returns its command line. Of two equal flags, the later one counts.
func (s *session) command(ctx context.Context, p part) (argv []string, err error) {
	program := scale
	argv = []string{"bin/scale", "-bin", s.binary, "-mosquitto", "mosquitto"}
	if p.benchmark != "" {
		program = benchmarks
		argv = []string{
			"bin/bench.test",
			"-test.run=^$",
			"-test.benchtime=1x",
			"-test.bench=^Benchmark" + p.benchmark + "$",
			"-runs",
			strconv.Itoa(s.runs),
		}
	}
	if s.baseline != "" {
		if p.benchmark == "" {
			return nil, errors.New("it takes no baseline; measure that build with ARGS='-bin FILE'")
		}
		argv = append(argv, "-baseline", s.baseline)
	}

	for _, n := range append([]*need{program}, p.needs...) {
		flags, err := s.prepare(ctx, n)
		if err != nil {
			return nil, err
		}
		argv = append(argv, flags...)
	}

	if p.mounts {
		argv = slices.Insert(argv, 0, "unshare", "--mount")
	}
	argv = append(argv, p.args...)
	if s.trial && p.benchmark != "" {
		argv = append(argv, "-seconds", "0.5")
	}
	if s.trial {
		argv = append(argv, strings.Fields(p.trial)...)
	}
	return slices.Concat(argv, s.args, strings.Fields(p.scenario)), nil
}

// measure runs a part in processes of its own, so that neither its failure nor its system call filter affects the
// next. It returns the figures that the part has reported, also after a failure.
func (s *session) measure(ctx context.Context, p part, argv []string) (cells []results.Cell, err error) {
	dir, err := os.MkdirTemp("", "bench")
	if err != nil {
		return nil, err
	}
	defer func() {
		if err := os.RemoveAll(dir); err != nil {
			fmt.Println("The data of the brokers stays on the disk:", err)
		}
	}()

	if s.saves(p) && !s.trial { // a part that hangs must not hold up the others
		limit := time.Duration((3 + p.minutes*float64(s.runs)) * float64(time.Minute))
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, limit, fmt.Errorf("it has not ended within %v", limit))
		defer cancel()
	}

	if p.benchmark == "" {
		argv = slices.Insert(argv, 1, "-dir", dir)
	}
	records := filepath.Join(dir, "records")
	env := append(neutralEnvironment(), "GOTMPDIR="+dir, "TRIVIUM_BIN="+s.binary, results.RecordVariable+"="+records)
	repetitions := 1 // a benchmark repeats its runs itself
	if p.scenario != "" {
		repetitions = s.runs
	}
	for i := 0; i < repetitions && err == nil; i++ {
		err = execute(ctx, argv, env)
	}

	cells, unreadable := results.ReadRecords(records)
	return cells, errors.Join(err, unreadable)
}

// neutralEnvironment returns the environment without the variables that would change the broker or the harness.
func neutralEnvironment() []string {
	return slices.DeleteFunc(os.Environ(), func(variable string) bool {
		prefixes := []string{"TRIVIUM_", "TEST_FOLLOWER=", "GOGC=", "GOMEMLIMIT=", "GOMAXPROCS=", "GODEBUG="}
		return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(variable, prefix) })
	})
}

// execute runs a program, and then kills the processes that it has left behind.
func execute(ctx context.Context, argv, env []string) error {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Env = env
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return err
	}

	err := cmd.Wait()
	_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // the group is usually empty
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}
