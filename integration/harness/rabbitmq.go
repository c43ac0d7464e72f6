package harness

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

const rabbitMQConfig = `listeners.tcp.1 = %s
management.tcp.ip = 127.0.0.1
management.tcp.port = %s
management_agent.disable_metrics_collector = true
distribution.listener.interface = 127.0.0.1
log.console.level = warning
`

// StartRabbitMQ starts the RabbitMQ installed in the conda environment at prefix,
// with an empty data directory, and kills it when the test ends. It returns the
// addresses of the AMQP listener and the management API.
func StartRabbitMQ(t testing.TB, prefix string) Addresses {
	t.Helper()
	freePort := func() string {
		addr, err := FreeAddress()
		Must(t, err)
		_, port, err := net.SplitHostPort(addr)
		Must(t, err)
		return port
	}
	dir := t.TempDir()
	httpPort := freePort()
	epmdPort := freePort()
	at := Addresses{AMQP: "127.0.0.1:" + freePort(), HTTP: "127.0.0.1:" + httpPort}
	config, plugins := filepath.Join(dir, "rabbitmq.conf"), filepath.Join(dir, "enabled_plugins")
	Must(t, os.WriteFile(config, fmt.Appendf(nil, rabbitMQConfig, at.AMQP, httpPort), 0o600))
	Must(t, os.WriteFile(plugins, []byte("[rabbitmq_management].\n"), 0o600))
	env := append(rabbitMQEnvironment(prefix, dir),
		"ERL_EPMD_ADDRESS=127.0.0.1",
		"ERL_EPMD_PORT="+epmdPort,
		"RABBITMQ_DIST_PORT="+freePort(),
		"RABBITMQ_NODENAME=reference@localhost",
	)
	start := func(program string, listeners ...string) {
		cmd := exec.Command(filepath.Join(prefix, program))
		cmd.Dir = dir
		cmd.Env = env
		runUntilCleanup(t, cmd)
		awaitListeners(t, listeners...)
	}
	// Erlang would otherwise start epmd as a daemon that outlives the test.
	start("lib/erlang/bin/epmd", "127.0.0.1:"+epmdPort)
	start("lib/rabbitmq/sbin/rabbitmq-server", at.AMQP, at.HTTP)
	return at
}

// rabbitMQEnvironment returns the environment of a RabbitMQ whose configuration and data are in dir.
func rabbitMQEnvironment(prefix, dir string) []string {
	return append(os.Environ(),
		"PATH="+filepath.Join(prefix, "bin")+":"+os.Getenv("PATH"),
		"HOME="+dir,
		"ERL_CRASH_DUMP="+os.DevNull,
		"RABBITMQ_CONFIG_FILE="+filepath.Join(dir, "rabbitmq.conf"),
		"RABBITMQ_ENABLED_PLUGINS_FILE="+filepath.Join(dir, "enabled_plugins"),
		"RABBITMQ_MNESIA_BASE="+filepath.Join(dir, "data"),
		"RABBITMQ_LOG_BASE="+dir,
		"RABBITMQ_LOGS=-",
		// Busy waiting and pinned schedulers starve other processes on a small machine.
		"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=+sbwt none +sbwtdcpu none +sbwtdio none +stbt u",
		// The start script then execs the Erlang VM, so there is one process to kill.
		"RUNNING_UNDER_SYSTEMD=true",
	)
}

// runUntilCleanup starts a command, kills it when the test ends, and logs its output after a failure.
func runUntilCleanup(t testing.TB, cmd *exec.Cmd) {
	t.Helper()
	out := newOutput()
	cmd.Stdout = out
	cmd.Stderr = out
	cmd.WaitDelay = stopTimeout
	dieWithParent(cmd)
	Must(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("output of %s (end):\n%s", cmd, out.tail())
		}
	})
}

func awaitListeners(t testing.TB, addresses ...string) {
	t.Helper()
	for _, addr := range addresses {
		Wait(t, 5*time.Minute, "the broker listens on "+addr, func() bool {
			conn, err := net.Dial("tcp", addr)
			return err == nil && conn.Close() == nil
		})
	}
}
