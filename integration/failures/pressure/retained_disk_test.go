package pressure

import (
	"bytes"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/vfs"
)

const mebibyte = 1 << 20

// shortLog makes a few MiB worth a checkpoint.
var shortLog = []string{"--storage-flush-size", "8MiB"}

// retainPictures retains size bytes on each of the topics cam/0 to cam/count-1.
func retainPictures(t *testing.T, at harness.Addresses, count, size int) {
	t.Helper()
	camera, picture := at.DialMQTT(t, harness.Name("camera")), harness.Incompressible(size)
	var tokens []mqtt.Token
	for i := range count {
		tokens = append(tokens, camera.Publish(fmt.Sprint("cam/", i), 1, true, picture))
	}
	for _, token := range tokens {
		harness.WaitToken(t, token)
	}
}

// keyFileBytes returns the size of the files in which the checkpoints below dir keep retained messages.
func keyFileBytes(dir string) (bytes int64) {
	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || filepath.Base(filepath.Dir(path)) != "keys" {
			return nil //nolint:nilerr // the node has removed the file meanwhile
		}
		if info, err := entry.Info(); err == nil {
			bytes += info.Size()
		}
		return nil
	})
	return bytes
}

// fillUntilProblem leaves free bytes on the volumes of dirs, until the node lists a problem with a text. It fills them
// repeatedly, because a node that is short of space shrinks its write-ahead log.
func fillUntilProblem(t *testing.T, at harness.Addresses, text string, free int64, dirs ...string) {
	t.Helper()
	wait.Contains(wait.Within(t, 3*harness.Timeout), "the problems", text, func() string {
		for _, dir := range dirs {
			if now, err := vfs.OS().Free(dir); err == nil && now > free+mebibyte {
				fill(t, dir, free)
			}
		}
		list, err := at.API().Problems()
		return fmt.Sprint(list, err)
	})
}

func runCommand(t *testing.T, at harness.Addresses, command string, want ...string) {
	t.Helper()
	harness.ExpectOutput(t, 0, append(strings.Fields(command), "--url", "http://"+at.HTTP), want...)
}

func TestRetainedMessagesAreNamedAndDeletedInADiskAlarm(t *testing.T) {
	slow.Skip(t)
	harness.SingleNode(t, "it fills the disk of one node")
	const low = 160 * mebibyte
	for name, free := range map[string]int64{"within the reserve": low - 16*mebibyte, "below the reserve": low/2 - 8*mebibyte} {
		t.Run(name, func(t *testing.T) {
			dir := smallVolume(t, "520m")
			b := harness.Start(t, append(shortLog, "--data", dir+"/data", "--disk-low", fmt.Sprint(low))...)
			retainPictures(t, b.Addresses, 90, mebibyte)
			b.Stop() // so that no checkpoint of the pictures follows the filling
			b.Run()
			device := b.DialMQTT(t, "device", func(o *mqtt.ClientOptions) { o.SetCleanSession(false) })
			fillUntilProblem(t, b.Addresses, "Retained messages fill the disk", free, dir)

			harness.WaitToken(t, device.Publish("cam/0", 1, true, ""))
			harness.WaitToken(t, device.Publish("cam/1", 2, true, ""))
			runCommand(t, b.Addresses, "retained delete cam/# --yes", "deleted: 88")

			wait.Equal(wait.Within(t, 3*harness.Timeout), "the alarm", false, func() bool { return b.HasAlarm(t) })
		})
	}
}

// The deletion passes a publish that waits on the same follower, and reaches a queue.
func TestRetainedMessagesAreDeletedThroughAFollowerInADiskAlarm(t *testing.T) {
	slow.Skip(t)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, Args: append(shortLog, "--disk-low", "160MiB")})
	for _, n := range c.Nodes {
		onSmallVolume(t, n, "520m")
		harness.Must(t, c.WaitHealthy(3*harness.Timeout))
	}
	leader, err := c.Leader(3 * harness.Timeout)
	harness.Must(t, err)
	follower := c.Nodes[leader.ID%3]
	retainPictures(t, follower.Addresses, 90, mebibyte)
	_, ch := follower.DialAMQP(t)
	harness.Declare(t, ch, "changes", "cam.*")
	jobs := newProducer(t, follower.Addresses)
	var dirs []string
	for _, n := range c.Nodes {
		wait.AtLeast(t, "the bytes of the checkpoint", 80*mebibyte, func() int64 { return keyFileBytes(n.Dir) })
		dirs = append(dirs, n.Dir)
	}
	fillUntilProblem(t, follower.Addresses, "Retained messages fill the disk", 144*mebibyte, dirs...)
	waiting := jobs.publish(t, "changes", []byte("job"))

	runCommand(t, follower.Addresses, "retained delete cam/# --yes", "deleted: 90")

	confirmed(t, waiting)
	if q, err := ch.QueueDeclarePassive("changes", true, false, false, false, nil); err != nil || q.Messages != 91 {
		t.Errorf("the queue has %d messages (%v), want 90 deletions and the job", q.Messages, err)
	}
}

func TestDeletedRetainedMessagesLeaveEveryDisk(t *testing.T) {
	slow.Skip(t)
	// A checkpoint can fall amid the deletions. A node does not rewrite it for less than 4 MiB, and it keeps two checkpoints.
	const mayStay = 2 * 4 * mebibyte
	for name, size := range map[string]int{"large": mebibyte, "small": 8 << 10} {
		t.Run(name, func(t *testing.T) {
			c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, Args: shortLog})
			harness.Must(t, c.WaitHealthy(3*harness.Timeout))
			first := c.Nodes[0]
			harness.WaitToken(t, first.DialMQTT(t, "lamp").Publish("lamp/1", 1, true, "on"))
			retainPictures(t, first.Addresses, 40*mebibyte/size, size)
			for _, n := range c.Nodes {
				wait.AtLeast(t, "the bytes of the checkpoint", 30*mebibyte, func() int64 { return keyFileBytes(n.Dir) })
			}

			runCommand(t, first.Addresses, "retained delete cam/# --yes")

			for _, n := range c.Nodes {
				wait.AtMost(wait.Within(t, 3*harness.Timeout), "the bytes of the checkpoints", mayStay,
					func() int64 { return keyFileBytes(n.Dir) })
			}
			for _, n := range c.Nodes {
				n.Kill()
				harness.Must(t, n.Run())
				harness.Must(t, c.WaitHealthy(3*harness.Timeout))
			}
			runCommand(t, first.Addresses, "retained list --limit 1", "lamp/1")
		})
	}
}

func TestKafkaTopicThatFillsTheDiskIsNamed(t *testing.T) {
	slow.Skip(t)
	harness.SingleNode(t, "it fills the disk of one node")
	dir := smallVolume(t, "300m")
	b := harness.Start(t, append(shortLog, "--data", dir+"/data", "--disk-low", "64MiB")...)
	producer := b.DialKafka(t, kgo.DefaultProduceTopic("events"), kgo.AllowAutoTopicCreation())
	for range 200 {
		harness.Must(t, producer.ProduceSync(t.Context(), kgo.SliceRecord(harness.Incompressible(mebibyte/2))).FirstErr())
	}

	fillUntilProblem(t, b.Addresses, "Topic 'events' keeps about", 56*mebibyte, dir)

	runCommand(t, b.Addresses, "topic delete events --yes")
	wait.Equal(wait.Within(t, 3*harness.Timeout), "the alarm", false, func() bool { return b.HasAlarm(t) })
}

// With a limit of 256 MiB, the follower has room for only a few copies of the image.
func TestRetainedImageCrossesBetweenNodesOnce(t *testing.T) {
	slow.Skip(t)
	const devices, size = 100, 10 * mebibyte
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, Args: []string{"--memory-limit", "256MiB"}})
	leader, err := c.Leader(3 * harness.Timeout)
	harness.Must(t, err)
	follower := c.Nodes[leader.ID%3]
	publisher := leader.DialMQTT(t, "release")

	for range 2 { // the second version must replace the one that the follower has read
		image := harness.Incompressible(size)
		harness.WaitToken(t, publisher.Publish("firmware", 1, true, image))
		before := leader.SentBytes()

		isIntact := make(chan bool, devices)
		var fleet []mqtt.Client
		for range devices {
			device := follower.DialMQTT(t, harness.Name("device"))
			device.Subscribe("firmware", 1, func(_ mqtt.Client, m mqtt.Message) { isIntact <- bytes.Equal(m.Payload(), image) })
			fleet = append(fleet, device)
		}
		for range devices {
			if !harness.Receive(t, isIntact) {
				t.Fatal("a device has got other bytes than the image")
			}
		}

		// The replication of the image to one follower may still have been under way.
		if sent := leader.SentBytes() - before; sent > 3*size {
			t.Errorf("the leader has sent %d MiB for %d devices, want one copy of the image", sent/mebibyte, devices)
		}
		for _, device := range fleet {
			device.Disconnect(0)
		}
	}
}
