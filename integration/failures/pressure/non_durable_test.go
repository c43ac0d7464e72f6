package pressure

import (
	"encoding/binary"
	"io/fs"
	"path/filepath"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// nonDurable declares a queue that a single node keeps in its in-memory group.
func nonDurable(t *testing.T, ch *amqp.Channel, name string, exclusive bool, args amqp.Table) {
	t.Helper()
	_, err := ch.QueueDeclare(name, false, !exclusive, exclusive, false, args)
	harness.Must(t, err)
}

// publishMiB publishes n numbered messages of 1 MiB and waits for each confirm.
func publishMiB(t *testing.T, p *producer, exchange, key string, n int) {
	t.Helper()
	body := harness.Incompressible(1 << 20)
	for i := range n {
		binary.BigEndian.PutUint32(body, uint32(i))
		harness.PublishConfirmed(t, p.ch, exchange, key, amqp.Publishing{Body: body})
	}
}

// consumeMiB checks that a queue delivers the n messages of publishMiB in order, and acks them.
func consumeMiB(t *testing.T, ch *amqp.Channel, queue string, n int) {
	t.Helper()
	harness.Must(t, ch.Qos(4, 0, false))
	from, err := ch.Consume(queue, "", false, false, false, false, nil)
	harness.Must(t, err)
	for i := range n {
		d := harness.Receive(t, from)
		if len(d.Body) != 1<<20 || binary.BigEndian.Uint32(d.Body) != uint32(i) {
			t.Fatalf("delivery %d has %d bytes and starts with %.4x, want 1 MiB with its number", i, len(d.Body), d.Body)
		}
		harness.Must(t, d.Ack(false))
	}
}

// scratchFiles lists the files of non-durable queues in a data directory.
func scratchFiles(t *testing.T, dir string) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "scratch-*", "*"))
	harness.Must(t, err)
	return files
}

func awaitScratch(t *testing.T, dir string, exists bool) {
	t.Helper()
	what := "the scratch files to be deleted"
	if exists {
		what = "a scratch file"
	}
	wait.Equal(t, what, exists, func() bool { return len(scratchFiles(t, dir)) > 0 })
}

func TestNonDurableQueueHolds80MiB(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t)
	p := newProducer(t, b.Addresses)
	nonDurable(t, p.ch, "backlog", false, nil)
	publishMiB(t, p, "", "backlog", 80)
	awaitScratch(t, b.Dir, true)
	consumeMiB(t, p.ch, "backlog", 80)
	awaitScratch(t, b.Dir, false)
}

func TestIdleExclusiveSubscriberDoesNotFailPublisher(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t)
	conn, ch := b.DialAMQP(t)

	nonDurable(t, ch, "idle", true, nil)
	harness.Must(t, ch.QueueBind("idle", "", "amq.fanout", false, nil))
	publishMiB(t, newProducer(t, b.Addresses), "amq.fanout", "", 80)
	awaitScratch(t, b.Dir, true)

	harness.Must(t, conn.Close())
	awaitScratch(t, b.Dir, false)
}

func TestNonDurableBacklogsLeaveRoomForReplies(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t)
	p := newProducer(t, b.Addresses)

	nonDurable(t, p.ch, "reply", true, nil)
	for _, name := range []string{"a", "b", "c", "d", "e"} {
		nonDurable(t, p.ch, name, false, nil)
		publishMiB(t, p, "", name, 60)
	}

	publishMiB(t, p, "", "reply", 1)
	consumeMiB(t, p.ch, "reply", 1)

	_, client := b.DialAMQP(t)
	replies, err := client.Consume("amq.rabbitmq.reply-to", "", true, false, false, false, nil)
	harness.Must(t, err)
	_, server := b.DialAMQP(t)
	nonDurable(t, server, "requests", false, nil)
	requests, err := server.Consume("requests", "", true, false, false, false, nil)
	harness.Must(t, err)
	harness.Must(t, client.Publish("", "requests", false, false, amqp.Publishing{ReplyTo: "amq.rabbitmq.reply-to"}))
	confirmed(t, p.publish(t, harness.Receive(t, requests).ReplyTo, []byte("direct")))

	if got := harness.Receive(t, replies).Body; string(got) != "direct" {
		t.Errorf("direct reply = %q, want %q", got, "direct")
	}
}

// One unacknowledged message keeps the later ones in the log, although they are settled.
func TestSettledMessagesDoNotFillNonDurableQueue(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t, "--memory-volatile", "4MiB")
	p := newProducer(t, b.Addresses)

	nonDurable(t, p.ch, "work", false, nil)
	from, err := p.ch.Consume("work", "", false, false, false, false, nil)
	harness.Must(t, err)
	publishMiB(t, p, "", "work", 1)
	held := harness.Receive(t, from)
	for range 20 {
		publishMiB(t, p, "", "work", 1)
		drain(t, from, 1)
	}

	harness.Must(t, held.Ack(false))
	awaitScratch(t, b.Dir, false)
}

func TestDeadLettersFillNonDurableQueue(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t, "--memory-volatile", "4MiB")
	p := newProducer(t, b.Addresses)

	nonDurable(t, p.ch, "dead", false, nil)
	nonDurable(t, p.ch, "short", false, amqp.Table{
		"x-max-length":              10,
		"x-dead-letter-exchange":    "",
		"x-dead-letter-routing-key": "dead",
	})

	publishMiB(t, p, "", "short", 30)
	consumeMiB(t, p.ch, "dead", 20)
}

func TestScratchFilesDoNotOutliveTheProcess(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t, "--memory-volatile", "4MiB")

	backlog := func() {
		p := newProducer(t, b.Addresses)
		nonDurable(t, p.ch, "backlog", false, nil)
		publishMiB(t, p, "", "backlog", 20)
		awaitScratch(t, b.Dir, true)
	}

	backlog()
	backup := filepath.Join(t.TempDir(), "backup")
	harness.ExpectOutput(t, 0, []string{"backup", "--url", "http://" + b.HTTP, "--to", backup})

	harness.Must(t, filepath.WalkDir(backup, func(name string, _ fs.DirEntry, err error) error {
		if filepath.Ext(name) == ".seg" {
			t.Errorf("the backup contains %s, want no messages", name)
		}
		return err
	}))

	b.Kill()
	b.Run()
	if files := scratchFiles(t, b.Dir); len(files) > 0 {
		t.Errorf("scratch files after a crash and a start: %v, want none", files)
	}

	backlog()
	b.Stop()
	if files := scratchFiles(t, b.Dir); len(files) > 0 {
		t.Errorf("scratch files after a shutdown: %v, want none", files)
	}
}

func TestNonDurableBacklogRaisesDiskAlarm(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t, "--data", smallVolume(t, "300m"), "--disk-low", "64MiB", "--memory-volatile", "8MiB")
	p := newProducer(t, b.Addresses)

	nonDurable(t, p.ch, "backlog", false, nil)
	_, ch := b.DialAMQP(t)
	t.Cleanup(b.Kill) // must run first, because a blocked publisher cannot close
	body := harness.Incompressible(1 << 20)
	var last *amqp.DeferredConfirmation
	sent := 0
	for blocked := false; !blocked; sent++ {
		if sent == 300 {
			t.Fatal("no alarm after 300 MiB")
		}

		binary.BigEndian.PutUint32(body, uint32(sent))
		last = p.publish(t, "backlog", body)
		select {
		case <-last.Done():
			confirmed(t, last)
		case got := <-p.blocked:
			blocked = true
			if !got.Active || got.Reason != "low on disk" {
				t.Errorf("blocked notification = %+v, want an active one for the disk", got)
			}
		}
	}

	consumeMiB(t, ch, "backlog", sent) // the last one is stored when the alarm has ended
	confirmed(t, last)
}

func TestExclusiveBacklogFromAnotherNode(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, Args: []string{"--memory-volatile", "4MiB"}})
	owner := c.Nodes[1]
	_, ch := owner.DialAMQP(t)
	nonDurable(t, ch, "idle", true, nil)
	publishMiB(t, newProducer(t, c.Nodes[2].Addresses), "", "idle", 30)
	awaitScratch(t, owner.Dir, true)
	consumeMiB(t, ch, "idle", 30)
	awaitScratch(t, owner.Dir, false)
}
