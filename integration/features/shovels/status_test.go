package shovels

import (
	"net/http"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// The replaced worker waits a second for its request, and is blocked until it ends.
func TestStatusAfterARestartIsNotThatOfTheReplacedWorker(t *testing.T) {
	t.Parallel()
	a, c, hang := guest(t, shared), dial(t, shared), make(chan struct{})
	defer close(hang)
	e := startEndpoint(t, func(w http.ResponseWriter, _ hookRequest, attempt int) {
		if attempt == 1 {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		<-hang
	})

	queue := c.queue(nil)
	c.publish("", queue, "1")
	name := a.webhook(object{"src-queue": queue, "dest-uri": e.URL, "dest-timeout": "60s"})
	e.await(t, 2)
	a.awaitState(name, "blocked")

	a.Must(t, "DELETE", statusPath(name)+"/restart", nil)

	if got := a.await(name, "any status", func(status) bool { return true }); got.State == "blocked" {
		t.Errorf("got the state blocked (%s) after a restart, want starting or running", got.Reason)
	}
	a.awaitState(name, "running")
}

func TestCountsOfAnIdleShovelSurviveACrash(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	const messages = 5
	dir := t.TempDir()
	node := harness.Start(t, "--data", dir)
	a, c := guest(t, node.Addresses), dial(t, node.Addresses)
	source, target := c.queue(nil), c.queue(nil)
	name := a.shovel(object{"src-queue": source, "dest-queue": target})
	for i, body := range numbers(0, messages) {
		c.publish("", source, body)
		wait.Equal(t, "messages at the target", i+1, func() int { return c.length(target) })
	}

	// Nothing shows that the counts are stored. That is due after a second, and so before this message expires.
	arguments := deadLetterTo(target)
	arguments["x-message-ttl"] = 3000
	witness := c.queue(arguments)
	c.publish("", witness, "witness")
	wait.Equal(t, "the expired witness at the target", messages+1, func() int { return c.length(target) })

	node.Kill()
	restarted := harness.Start(t, "--data", dir)

	if got := guest(t, restarted.Addresses).awaitState(name, "running"); got.Forwarded != messages {
		t.Errorf("forwarded after a crash: got %d, want %d", got.Forwarded, messages)
	}
}

func TestStatusSaysWhileTheTargetIsAtItsLengthLimit(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	from := c.queue(nil)
	to, open := a.fullQueue(c)
	c.publish("", from, "1")

	name := a.shovel(object{"src-queue": from, "dest-queue": to})

	a.await(name, "a full target", func(s status) bool { return s.State == "blocked" && s.TargetFull })
	open()
	a.await(name, "a target with room", func(s status) bool { return s.Forwarded == 1 && !s.TargetFull })
}
