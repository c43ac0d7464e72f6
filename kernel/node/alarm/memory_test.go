package alarm

import (
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
)

// TestMemoryAlarm: it is raised by what is in use after a collection, or by garbage
// that is not collected in time, and ends lower, for which it has to collect.
func TestMemoryAlarm(t *testing.T) {
	monitor := NewMonitor(zerolog.Nop())
	use := memoryUse{}
	collected := 0
	now := time.Unix(0, 0)
	m := &MemoryGauge{limit: 1000, read: func() memoryUse { return use }, now: func() time.Time { return now }}
	m.collect = func() {
		collected++
		use.cycles++
		now = now.Add(time.Second)
	}

	for i, step := range []struct {
		live, total int64
		on          bool
	}{
		{699, 1000, false}, {700, 1000, true}, {600, 1000, true}, {599, 1079, false},
		{599, 1080, true}, {599, 1080, true}, {599, 1079, false},
	} {
		use.live, use.total = step.live, step.total
		m.Check(monitor)
		if on := monitor.now.Load().Memory.On; on != step.on {
			t.Errorf("step %d: %v, want %v", i, on, step.on)
		}
		if err := monitor.PublishError(); kernel.CodeOf(err) == kernel.CodePressure != step.on && step.on {
			t.Errorf("step %d: %v", i, err)
		}
	}

	use.live = 900
	m.Check(monitor)
	collected, m.after = 0, now
	for range 5 { // one collection takes a second, so the next comes ten seconds later
		m.Check(monitor)
		now = now.Add(time.Second)
	}

	if collected != 1 {
		t.Errorf("%d collections", collected)
	}
	if got := monitor.raised[1].Load(); got != 3 {
		t.Errorf("raised %d times", got)
	}
}

// TestAlarmsShort: the words that clients are told, as RabbitMQ says them.
func TestAlarmsShort(t *testing.T) {
	both := Snapshot{Disk: State{On: true}, Memory: State{On: true}}
	if got := both.Resources(); got != "memory & disk" {
		t.Error(got)
	}
	if none := (&Snapshot{}); none.Any() || none.Resources() != "" {
		t.Error("an alarm of nothing")
	}
}

// TestAlarmsTellTheFiguresOfNow: what is free goes on changing while the disk is low.
func TestAlarmsTellTheFiguresOfNow(t *testing.T) {
	monitor := NewMonitor(zerolog.Nop())
	monitor.SetDisk(true, true, 100<<20, 200<<20)
	for free, want := range map[int64]string{0: "0 B of", 200 << 20: "200 MiB of disk space free, publishing resumes"} {
		if got := monitor.diskReason(free, 200<<20); !strings.HasPrefix(got, want) {
			t.Error(got)
		}
	}

	monitor.SetDisk(false, true, 0, 0)
	monitor.SetDisk(true, true, 300<<20, 200<<20)
	if got := monitor.diskReason(300<<20, 200<<20); !strings.Contains(got, "write failed") {
		t.Error(got)
	}

	use := memoryUse{live: 80 << 20}
	m := &MemoryGauge{limit: 100 << 20, read: func() memoryUse { return use }, now: time.Now, collect: func() {}}
	m.Check(monitor)

	use.live = 90 << 20
	m.Check(monitor)
	if got := monitor.memoryReason(); !strings.HasPrefix(got, "90 MiB") {
		t.Error(got)
	}
}

// TestDiskAlarmBlocksOnlyForLeaders checks that a low disk blocks publishers only while its
// node leads a data group.
func TestDiskAlarmBlocksOnlyForLeaders(t *testing.T) {
	m := NewMonitor(zerolog.Nop())
	for _, step := range []struct {
		name   string
		do     func()
		blocks bool
	}{
		{"low follower", func() { m.SetDisk(true, false, 1, 2) }, false},
		{"low leader", func() { m.SetDisk(true, true, 1, 2) }, true},
		{"recovered", func() { m.SetDisk(false, true, 3, 2) }, false},
		{"another leader is low", func() { m.SetLowLeader("2") }, true},
		{"it has recovered", func() { m.SetLowLeader("") }, false},
	} {
		step.do()
		if m.Load().Any() != step.blocks {
			t.Errorf("%s: blocked = %v, want %v", step.name, !step.blocks, step.blocks)
		}
	}
}

func TestWaitingPublishesDoNotProlongAMemoryAlarm(t *testing.T) {
	monitor := NewMonitor(zerolog.Nop())
	use := memoryUse{live: 700}
	m := &MemoryGauge{limit: 1000, read: func() memoryUse { return use }, now: time.Now, collect: func() {}}
	m.Check(monitor)

	monitor.Waiting.Add(100)
	use.live = 690
	m.Check(monitor)

	if monitor.Load().Memory.On {
		t.Error("alarm with 590 of 1000 bytes in other use: got on, want off")
	}
}
