//go:build unix

package serve

import (
	"bytes"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// wantInterrupt sends SIGINT to a command once awaitBusy has returned. The command must print want, and end by that signal.
func wantInterrupt(t *testing.T, args []string, awaitBusy func(), want string) {
	t.Helper()
	var out bytes.Buffer
	cmd := exec.CommandContext(t.Context(), harness.Binary(t), args...)
	cmd.Stdout, cmd.Stderr = &out, &out
	cmd.Env = append(os.Environ(), "AWS_ACCESS_KEY_ID=key", "AWS_SECRET_ACCESS_KEY=secret")
	harness.Must(t, cmd.Start())

	awaitBusy()
	harness.Must(t, cmd.Process.Signal(os.Interrupt))
	err := cmd.Wait()

	// A process that has inherited an ignored SIGINT, as in a background job of a script, exits with a code instead.
	status, _ := cmd.ProcessState.Sys().(syscall.WaitStatus)
	endedRight := status.Signal() == syscall.SIGINT || (signal.Ignored(os.Interrupt) && err != nil)
	if !endedRight || !strings.Contains(out.String(), want) {
		t.Errorf("got %v and %q, want an end by SIGINT and %q", err, out.String(), want)
	}
}

func TestInterruptedCommandSaysWhatBecomesOfItsWork(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"cluster remove 3 --url URL":                                   "trivium cluster remove NODE --cancel",
		"cluster shrink 1 --url URL":                                   "the removals that have started go on",
		"cluster force-quorum 1 --accept-loss --url URL":               "trivium cluster status",
		"cluster drain 1 --wait --url URL":                             "trivium cluster status",
		"cluster rebalance --wait --url URL":                           "trivium cluster status",
		"cluster isolate orders --url URL":                             "trivium cluster status",
		"accept-loss --yes --url URL":                                  "may still give up messages",
		"definitions import FILE --url URL":                            "repeat the command",
		"definitions apply FILE --url URL":                             "repeat the command",
		"migrate rabbitmq URL --url URL":                               "trivium shovel list",
		"migrate kafka kafka:9092 --url URL":                           "the copies that have started go on",
		"migrate mosquitto --no-acl --anonymous-user anyone --url URL": "repeat the command",
		"restore --data DIR --backup latest --object-store-bucket b1234 --object-store-endpoint URL": "nothing was restored",
	} {
		t.Run(line, func(t *testing.T) {
			t.Parallel()
			silent, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
			harness.Must(t, err)
			defer silent.Close()

			dir := t.TempDir()
			file := filepath.Join(dir, "definitions.json")
			harness.Must(t, os.WriteFile(file, []byte("{}"), 0o600))
			values := strings.NewReplacer("URL", "http://"+silent.Addr().String(), "FILE", file, "DIR", filepath.Join(dir, "data"))
			args := strings.Fields(line)
			for i := range args {
				args[i] = values.Replace(args[i])
			}

			wantInterrupt(t, args, func() {
				harness.Must(t, silent.SetDeadline(time.Now().Add(6*harness.Timeout)))
				conn, err := silent.Accept()
				harness.Must(t, err)
				t.Cleanup(func() { _ = conn.Close() })
			}, want)
		})
	}
}

func TestInterruptedRecoveryCanBeRepeated(t *testing.T) {
	t.Parallel()
	b := harness.StartAlone(t)
	b.Stop()

	// The command blocks when it reads a named pipe.
	pipe := filepath.Join(b.Dir, "catalog", "pipe")
	harness.Must(t, syscall.Mkfifo(pipe, 0o600))
	args := []string{"recover", "--data", b.Dir, "--accept-loss"}
	wantInterrupt(t, args, func() {
		wait.NoError(t, "the command's working directory", func() error {
			_, err := os.Stat(filepath.Join(b.Dir, "recover.tmp"))
			return err
		})
	}, "repeat the command before you start the node")

	harness.Must(t, os.Remove(pipe))
	harness.ExpectOutput(t, 0, args, "no corruption found")
	b.Run()
}
