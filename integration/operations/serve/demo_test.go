package serve

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestDemoIgnoresTheConfigurationAndLeavesNothing(t *testing.T) {
	home := withoutProfiles(t)
	temp := t.TempDir()
	harness.ExpectOutput(t, 0, []string{"profile", "set", "other", "--url", "http://192.0.2.1:15672"})
	t.Setenv("TRIVIUM_PROFILE", "other")
	t.Setenv("TRIVIUM_CONFIG", filepath.Join(home, "missing.yaml"))
	t.Setenv("TRIVIUM_AMQP_LISTEN", "off")
	t.Setenv("TMPDIR", temp)

	out := harness.ExpectOutput(t, 0, []string{"demo", "--count", "300"},
		"300 readings published", "300 readings consumed", "300 readings replayed", "300 orders replayed")

	if regexp.MustCompile(`INF|WRN|ERR`).MatchString(out) {
		t.Errorf("the output: got lines of the log, want none:\n%s", out)
	}
	if left, _ := os.ReadDir(temp); len(left) > 0 {
		t.Errorf("temporary files after the demo: got %v, want none", left)
	}
}

func TestDemoLeavesNothingWhenItsOutputIsClosed(t *testing.T) {
	temp := t.TempDir()
	reader, writer, err := os.Pipe()
	harness.Must(t, err)
	defer writer.Close()
	harness.Must(t, reader.Close())

	demo := exec.CommandContext(t.Context(), harness.Binary(t), "demo", "--count", "10")
	demo.Env = append(os.Environ(), "TMPDIR="+temp)
	demo.Stdout = writer
	harness.Must(t, demo.Run())

	if left, _ := os.ReadDir(temp); len(left) > 0 {
		t.Errorf("temporary files after the demo: got %v, want none", left)
	}
}

func TestDemoGoesOnAsAHealthyInstallation(t *testing.T) {
	slow.Skip(t)
	temp := t.TempDir()

	console := regexp.MustCompile(`Open http://(\S+)/ `)
	demo := &harness.Process{
		Argv: []string{harness.Binary(t), "demo", "--count", "100", "--watch"},
		Env:  append(os.Environ(), "TMPDIR="+temp),
	}

	demo.Ready = func() bool { return console.MatchString(demo.Output()) }
	demo.KillOnCleanup(t)

	harness.Must(t, demo.Start())

	at := harness.Addresses{HTTP: console.FindStringSubmatch(demo.Output())[1]}
	for path, want := range map[string]string{
		"connections":              "sensor-3",
		"queues/%2F/jobs.dead":     `"messages":[1-9]`,
		"kafka-groups/%2F":         "analytics",
		"exchanges/%2F/orders/log": "orders.log",
	} {
		wait.Value(t, path, func() string { return at.API().Must(t, "GET", path, nil) }, regexp.MustCompile(want).MatchString)
	}
	harness.ExpectOutput(t, 0, []string{"status", "--url", "http://" + at.HTTP}, "No problems")

	if code, err := demo.Terminate(); code != 0 || err != nil {
		t.Errorf("the end of the demo: got exit code %d and error %v, want 0 and none", code, err)
	}
	if left, _ := os.ReadDir(temp); len(left) > 0 {
		t.Errorf("temporary files after the demo: got %v, want none", left)
	}
}
