package pressure

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// The tests in this file share a large volume with the files of another program.

const mib = 1 << 20

// largeVolume mounts an ext4 file system of 20 GiB in a sparse file, or skips the test. Unlike a tmpfs, it can be filled
// without taking memory.
func largeVolume(t *testing.T) string {
	t.Helper()
	image, dir := filepath.Join(t.TempDir(), "image"), t.TempDir()
	for _, command := range [][]string{
		{"truncate", "-s", "20G", image},
		{"mkfs.ext4", "-q", "-m", "0", "-T", "largefile", "-J", "size=16", image},
		{"mount", "-o", "loop,noinit_itable", image, dir},
	} {
		if out, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
			t.Skipf("needs Linux, mkfs.ext4 and the rights to mount a volume: %v: %s", err, out)
		}
	}

	t.Cleanup(func() { harness.Must(t, exec.Command("umount", "--lazy", dir).Run()) })
	return dir
}

// onLargeVolumes runs a test on one node, and on three nodes of which one is down. Another program leaves free bytes on
// each volume.
func onLargeVolumes(t *testing.T, free int64, test func(*testing.T, smallNodes)) {
	slow.Skip(t)
	for name, nodes := range map[string]int{"one node": 1, "two of three nodes": 3} {
		t.Run(name, func(t *testing.T) {
			s := startOnMounts(t, nodes, 1, func() string { return largeVolume(t) })
			for _, volume := range s.volumes {
				fill(t, volume, free)
			}
			if nodes > 1 {
				down := s.followers[0]
				down.Kill()
				s.volumes = slices.DeleteFunc(s.volumes, func(volume string) bool { return volume == filepath.Dir(down.Dir) })
			}
			test(t, s)
		})
	}
}

// publishJobs publishes messages of 1 MiB to a queue.
func publishJobs(t *testing.T, p *producer, queue string, count int) {
	t.Helper()
	for range count {
		confirmed(t, p.publish(t, queue, harness.Incompressible(mib)))
	}
}

// problems returns the problems of one kind.
func (s smallNodes) problems(t *testing.T, kind string) []harness.Problem {
	t.Helper()
	list, err := s.API().Problems()
	harness.Must(t, err)
	return slices.DeleteFunc(list, func(p harness.Problem) bool { return p.Kind != kind })
}

// awaitProblem waits for a problem whose message or advice matches a pattern, and returns the submatches.
func (s smallNodes) awaitProblem(t *testing.T, kind, pattern string) (match []string) {
	t.Helper()
	wait.For(wait.Within(t, time.Minute), "a problem that matches "+pattern, func() bool {
		match = regexp.MustCompile(pattern).FindStringSubmatch(fmt.Sprint(s.problems(t, kind)))
		return match != nil
	})
	return match
}

func (s smallNodes) startOffset(t *testing.T, topic string) int64 {
	t.Helper()
	offsets, err := kadm.NewClient(s.DialKafka(t)).ListStartOffsets(t.Context(), topic)
	harness.Must(t, err)
	harness.Must(t, offsets.Error())
	return offsets[topic][0].Offset
}

func TestHistoryRaisesNoAlarmOnASharedDisk(t *testing.T) {
	onLargeVolumes(t, (192+400)*mib, func(t *testing.T, s smallNodes) {
		const rounds, jobs = 40, 16
		p := newProducer(t, s.Addresses)
		harness.Declare(t, p.ch, "jobs")
		_, worker := s.DialAMQP(t)
		deliveries, err := worker.Consume("jobs", "", false, false, false, false, nil)
		harness.Must(t, err)
		device := wiretest.Open(t, s.MQTT, wiretest.ConnectRequest{Version: wire.V311, Clean: true})
		device.Subscribe(wire.Filter{Name: "reading"})

		pace := time.Tick(time.Second)
		for range rounds {
			<-pace
			publishJobs(t, p, "jobs", jobs)
			drain(t, deliveries, jobs)
			device.SendRaw(wiretest.Packet(wire.Publish<<4, wiretest.Text("reading")+"1"))
			device.Message()
		}

		if len(p.blocked) > 0 {
			t.Errorf("the publisher got %+v, want no alarm", <-p.blocked)
		}
		s.awaitProblem(t, "discards", `disk_space.*queue 'jobs'.*Setting a retention protects`)
		wait.Equal(t, "the discards for disk space minus the deleted messages", 0, func() int64 {
			return int64(s.Metric(t, `trivium_messages_discarded_total{reason="disk_space"}`)) - s.startOffset(t, "jobs")
		})
	})
}

func TestNearlyFullLaptopKeepsItsHistory(t *testing.T) {
	onLargeVolumes(t, 1536*mib, func(t *testing.T, s smallNodes) {
		const jobs = 150 // two segments
		p := newProducer(t, s.Addresses)
		harness.Declare(t, p.ch, "jobs")

		publishJobs(t, p, "jobs", jobs)
		s.consumeAll(t, jobs, "jobs")

		s.wantWholeForAWhile(t, "jobs")
		if got := s.problems(t, "discards"); len(got) > 0 {
			t.Errorf("got the problems %+v, want no discards", got)
		}
	})
}

func TestStatusBlamesOnlyALargeBacklogOnASharedDisk(t *testing.T) {
	onLargeVolumes(t, 2048*mib, func(t *testing.T, s smallNodes) {
		p := newProducer(t, s.Addresses)
		for queue, jobs := range map[string]int{"small": 40, "large": 200} {
			harness.Declare(t, p.ch, queue)
			publishJobs(t, p, queue, jobs)
		}

		s.fill(t, 60*mib)

		own, _ := strconv.Atoi(s.awaitProblem(t, "alarm", `Trivium uses (\d+) MiB of the volume's 20 GiB`)[1])
		if own < 240 || own > 800 {
			t.Errorf("Trivium's part of the volume: got %d MiB, want 240 to 800", own)
		}
		s.awaitProblem(t, "backlog", "Queue 'large'")
		if got := s.problems(t, "backlog"); len(got) != 1 {
			t.Errorf("got the backlogs %+v, want only the large one", got)
		}
	})
}

func TestDeletionOnAFullDiskCompletesAfterTheAdvisedSpaceIsFreed(t *testing.T) {
	onLargeVolumes(t, 2048*mib, func(t *testing.T, s smallNodes) {
		p := newProducer(t, s.Addresses)
		harness.Declare(t, p.ch, "jobs")
		harness.Declare(t, p.ch, "waiting")
		publishJobs(t, p, "jobs", 400)
		publishJobs(t, p, "waiting", 8)
		for _, volume := range s.volumes {
			harness.FillVolume(t, filepath.Join(volume, "spare"), 1024*mib)
		}
		s.fill(t, mib) // ext4 cannot allocate its very last blocks to one file

		_, err := p.ch.QueueDelete("jobs", false, false, false)
		harness.Must(t, err)
		advised, _ := strconv.ParseInt(s.awaitProblem(t, "alarm", `Free or add (\d+) MiB first`)[1], 10, 64)
		if advised >= 192 {
			t.Fatalf("advice: got %d MiB to free, want less than disk.low", advised)
		}
		for _, volume := range s.volumes {
			spare, err := os.Stat(filepath.Join(volume, "spare"))
			harness.Must(t, err)
			harness.Must(t, os.Truncate(filepath.Join(volume, "spare"), spare.Size()-advised*mib))
		}

		confirmed(t, p.publish(t, "waiting", nil))
	})
}

func TestVolumeWithoutInodesCountsAsFull(t *testing.T) {
	slow.Skip(t)
	for name, nodes := range map[string]int{"one node": 1, "two of three nodes": 3} {
		t.Run(name, func(t *testing.T) {
			s := startOnVolumes(t, nodes, "1100m,nr_inodes=1000")
			p := newProducer(t, s.Addresses)
			harness.Declare(t, p.ch, "jobs")
			device := s.DialMQTT(t, "device")
			if nodes > 1 {
				s.followers[0].Kill()
			}

			for _, volume := range s.volumes {
				harness.Must(t, os.Mkdir(filepath.Join(volume, "many"), 0o700))
				for i := 0; os.WriteFile(filepath.Join(volume, "many", strconv.Itoa(i)), nil, 0o600) == nil; i++ {
				}
			}
			published := make(chan error, 1)
			go func() { // the client blocks during the alarm
				var err error
				for i := 0; i < 300 && err == nil; i++ { // enough for three files of the key-value store
					token := device.Publish("state", 1, true, harness.Incompressible(40_000))
					token.Wait()
					err = token.Error()
				}
				published <- err
			}()
			s.awaitProblem(t, "alarm", "without free inodes")
			for _, volume := range s.volumes {
				harness.Must(t, os.RemoveAll(filepath.Join(volume, "many")))
			}

			s.awaitNoAlarm(t)
			select {
			case err := <-published:
				harness.Must(t, err)
			case <-time.After(2 * time.Minute):
				t.Fatal("the retained messages were not acknowledged after the alarm")
			}
			harness.PublishConfirmed(t, p.ch, "", "jobs", amqp.Publishing{})
		})
	}
}
