package serve

import (
	"regexp"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestAdjustedSettingsAreLogged(t *testing.T) {
	t.Parallel()
	b, err := harness.NewBroker(harness.Binary(t), t.TempDir(), "--log-format", "json",
		"--memory-http", "1MiB", "--audit-max-size", "1536KiB",
		"--mqtt-max-session-expiry", "1500ms", "--connections-max", "5000")
	harness.Must(t, err)
	b.Argv = append([]string{"/bin/sh", "-c", `ulimit -n 256 && exec "$0" "$@"`}, b.Argv...)
	b.KillOnCleanup(t)

	harness.Must(t, b.Start())

	for _, want := range []string{
		`"setting":"memory.http","configured":"1MiB","used":"64MiB"`,
		`"setting":"audit.max_size","configured":"1536KiB","used":"1MiB"`,
		`"setting":"mqtt.max_session_expiry","configured":"1.5s","used":"2s"`,
		`"setting":"connections.max","configured":"5000","used":"128"`,
	} {
		if !strings.Contains(b.Output(), want) {
			t.Errorf("the log of the start: got no line with %s", want)
		}
	}
}

func TestExplicitDiskThresholdIsUsed(t *testing.T) {
	t.Parallel()
	b := harness.StartAlone(t, "--disk-low", "1000000GiB")

	if warning := regexp.MustCompile(`WRN.*disk.low exceeds a quarter of the volume`); !warning.MatchString(b.Output()) {
		t.Errorf("the log of the start: got no line that matches %s", warning)
	}
	harness.ExpectOutput(t, 1, []string{"status", "--url", "http://" + b.HTTP}, "publishing requires 977 TiB (disk.low)")
}

func TestSettingWithoutEffectIsNamedByTheCheckAndAtTheStart(t *testing.T) {
	t.Parallel()
	const want = "mqtt.ws_path: has no effect without mqtt.ws_listen"

	harness.ExpectOutput(t, 1, []string{"config", "check", "--mqtt-ws-path", "/mqtt"}, want)
	b := harness.StartAlone(t, "--mqtt-ws-path", "/mqtt")

	if !strings.Contains(b.Output(), want) {
		t.Errorf("the log of the start: got no line with %q", want)
	}
}
