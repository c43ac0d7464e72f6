//go:build unported

package broker

import (
	"testing"

	"github.com/rs/zerolog"
	"github.com/trivium-mq/trivium/kernel/alarm"
)

// TestAlarmsClearOnStepDown checks that alarms from an earlier leadership do not block
// publishes when the node leads again.
func TestAlarmsClearOnStepDown(t *testing.T) {
	n, err := NewSupervisor(soon(t), Config{DataDir: t.TempDir(), Logger: zerolog.Nop()})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	b, err := n.Serve(soon(t))
	if err != nil {
		t.Fatal(err)
	}
	n.Alarms.SetMemory(true, 2, 1)
	n.Alarms.Update(func(now *alarm.Snapshot) { now.Replicas.On = true })
	if n.Alarms.PublishError() == nil {
		t.Error("no alarm")
	}
	shut(t, b)
	if b, err = n.Serve(soon(t)); err != nil {
		t.Fatal(err)
	}
	defer shut(t, b)
	if now := b.Alarms(); now.Any() {
		t.Errorf("still on: %+v", now)
	}
}
