package serve

import (
	"errors"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestSystemdIsNotifiedOnceThePortsAreOpen(t *testing.T) {
	dir, err := os.MkdirTemp("", "notify") // the path of a socket must be short
	harness.Must(t, err)
	defer os.RemoveAll(dir)
	systemd, err := net.ListenPacket("unixgram", dir+"/socket")
	if err != nil {
		t.Skipf("needs a temporary directory that can hold a Unix socket: %v", err)
	}
	defer systemd.Close()
	expect := func(want string) {
		t.Helper()
		harness.Must(t, systemd.SetDeadline(time.Now().Add(time.Minute)))
		message := make([]byte, 100)
		n, _, err := systemd.ReadFrom(message)
		if got := string(message[:n]); got != want {
			t.Fatalf("notification: got %q, %v; want %s", got, err, want)
		}
	}

	b, err := harness.NewBroker(harness.Binary(t), t.TempDir())
	harness.Must(t, err)
	b.Env = append(os.Environ(), "NOTIFY_SOCKET="+dir+"/socket")
	b.Ready = func() bool { return true }
	b.KillOnCleanup(t)
	harness.Must(t, b.Start())

	expect("READY=1")
	b.API().Must(t, http.MethodGet, "/health/ready", nil)
	harness.Must(t, b.Signal(syscall.SIGTERM))
	expect("STOPPING=1")
}

func canListen(address string) bool {
	l, err := net.Listen("tcp", address)
	return err == nil && l.Close() == nil
}

// The unit does not restart after exit code 2, and at boot an address may arrive late.
func TestMissingListenAddressIsNoConfigurationError(t *testing.T) {
	t.Parallel()
	const missing = "192.0.2.1:7420"
	if canListen(missing) {
		t.Skip("this machine lets a program listen on an address that it lacks")
	}

	ca := harness.NewAuthority(t)
	cert, key := ca.Node("1", "192.0.2.1")
	for _, args := range [][]string{
		{"--amqp", missing},
		{"--cluster", missing, "--cluster-ca", ca.CA, "--cluster-cert", cert, "--cluster-key", key},
	} {
		harness.ExpectOutput(t, 1, quiet(t, args...), missing)
	}
}

func TestUnwritableDataDirectoryNamesTheUserID(t *testing.T) {
	t.Parallel()
	dir, err := os.MkdirTemp("", "volume") // another user cannot enter t.TempDir
	harness.Must(t, err)
	defer os.RemoveAll(dir)
	cmd := exec.CommandContext(t.Context(), harness.Binary(t), quiet(t, "--data", dir)...)
	user := os.Geteuid()
	if user == 0 {
		user = 65532
		program, err := os.ReadFile(cmd.Path)
		cmd.Path = dir + "/trivium"
		harness.Must(t, errors.Join(err, os.WriteFile(cmd.Path, program, 0o700), os.Chmod(cmd.Path, 0o755))) // whatever the umask
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65532, Gid: 65532}}
	}
	harness.Must(t, os.Chmod(dir, 0o555))

	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil && cmd.SysProcAttr != nil {
		t.Skipf("needs a temporary directory from which another user can run a program: %v", err)
	}
	if want := "user ID " + strconv.Itoa(user); cmd.ProcessState.ExitCode() != 2 || !strings.Contains(string(out), want) {
		t.Errorf("got %v and %q, want exit code 2 and %s", err, out, want)
	}
}

// withoutProfiles gives the test an empty home directory, so that a command without an address cannot reach
// the cluster of the user's current profile. It returns that directory.
func withoutProfiles(t *testing.T) string {
	harness.Binary(t) // a build needs the real home directory

	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("XDG_CONFIG_HOME", home)
	return home
}

// A container has the node's variables and no shell.
func TestCommandsFindTheLocalNode(t *testing.T) {
	ca := harness.NewAuthority(t)
	cert, key := ca.Server("broker")
	https := ports.Address(t)
	withoutProfiles(t)
	t.Setenv("TRIVIUM_ADMIN_USER", "admin")
	t.Setenv("TRIVIUM_ADMIN_PASSWORD", "secret")
	b := harness.Start(t, "--http-tls-listen", https, "--tls-cert", cert, "--tls-key", key)

	t.Setenv("TRIVIUM_HTTP_LISTEN", strings.Replace(b.HTTP, "127.0.0.1", "0.0.0.0", 1))
	harness.ExpectOutput(t, 0, []string{"health"}, "ok")
	harness.ExpectOutput(t, 0, []string{"cluster", "status"}, "ready")
	harness.ExpectOutput(t, 0, []string{"queue", "declare", "jobs"})
	harness.ExpectOutput(t, 0, []string{"pub", "--server", b.AMQP, "jobs", "hello"})

	t.Setenv("TRIVIUM_HTTP_LISTEN", "off")
	harness.ExpectOutput(t, 1, []string{"health"}, "needs http.listen")
	t.Setenv("TRIVIUM_HTTP_TLS_LISTEN", https)
	t.Setenv("TRIVIUM_TLS_CERT", cert)
	harness.ExpectOutput(t, 0, []string{"health"}, "ok")
	harness.ExpectOutput(t, 0, []string{"queue", "list"}, "jobs")

	other, _ := harness.NewAuthority(t).Server("other")
	t.Setenv("TRIVIUM_TLS_CERT", other)
	harness.ExpectOutput(t, 3, []string{"queue", "list"}, "x509")

	b.Stop()
	harness.ExpectOutput(t, 1, []string{"health", "--url", "http://" + b.HTTP}, "does not respond")
}

func TestHealthFailsWhileANodeWaitsToJoin(t *testing.T) {
	t.Parallel()
	b, err := harness.NewBroker(harness.Binary(t), t.TempDir(),
		"--node-id", "2", "--cluster", "127.0.0.1:0", "--join", "127.0.0.1:1")
	harness.Must(t, err)
	b.Ready = harness.Healthy(b.HTTP, "/health/live")
	b.KillOnCleanup(t)
	harness.Must(t, b.Start())
	harness.ExpectOutput(t, 1, []string{"health", "--url", "http://" + b.HTTP}, "waiting to join")
	harness.ExpectOutput(t, 0, []string{"health", "--url", "http://" + b.HTTP, "--live"}, "ok")
}

func TestLogLevelChangesAtRunTime(t *testing.T) {
	file := filepath.Join(t.TempDir(), "trivium.yaml")
	harness.Must(t, os.WriteFile(file, nil, 0o600))
	b := harness.Start(t, "--config", file)
	command := func(code int, want string, args ...string) {
		t.Helper()
		harness.ExpectOutput(t, code, append([]string{"log-level", "--url", "http://" + b.HTTP}, args...), want)
	}

	logged := func(words ...string) bool {
		return slices.ContainsFunc(strings.Split(b.Output(), "\n"), func(line string) bool {
			return !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(line, word) })
		})
	}

	awaitLine := func(words ...string) {
		t.Helper()
		wait.For(t, "a log line with "+strings.Join(words, " and "), func() bool { return logged(words...) })
	}

	reload := func(settings string, words ...string) {
		t.Helper()
		harness.Must(t, errors.Join(os.WriteFile(file, []byte(settings), 0o600), b.Signal(syscall.SIGHUP)))
		awaitLine(words...)
	}

	command(0, "info")
	command(2, "not one of", "loud")
	command(1, "no such node", "debug", "--node", "7")
	b.API().Expect(t, http.StatusBadRequest, http.MethodPut, "log-level", `{"level": "disabled"}`)
	b.API().Must(t, http.MethodPut, "users/watcher", `{"password": "secret", "tags": "monitoring"}`)
	command(1, "administrator", "debug", "--user", "watcher", "--password", "secret")

	command(0, "debug", "debug", "--node", "1")
	awaitLine("changed the log level", "to=debug")
	reload("log: {level: warn}\nkafka: {max_batch: 2MiB}", "need a restart", "kafka.max_batch")
	command(0, "warn")
	reload("log: {level: loud}", "failed to reload")
	command(0, "warn")

	command(0, "error", "error")
	awaitLine("INF audit", "PUT /api/log-level", "log_level=error") // the level does not hide the audit log
	b.Stop()
	if logged("INF stopping") {
		t.Errorf("at level error, got a line of level info:\n%s", b.Output())
	}
}
