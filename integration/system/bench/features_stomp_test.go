package bench

import (
	"bufio"
	"fmt"
	"net"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/stomptest"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

var stompFeatures = []feature{
	{"stomp-messages", 500, results.RabbitMQ, stompMessages},
	{"stomp-topics", 10, results.RabbitMQ, stompTopics},
	{"stomp-idle-consumers", 20, results.RabbitMQ, stompIdleConsumers},
	{"stomp-dead-worker", 20, results.RabbitMQ, stompDeadWorker},
}

// stompClient is a connection of a featureRun to the follower.
type stompClient struct {
	stompConn
	r *featureRun
}

func (r *featureRun) dialSTOMP() stompClient {
	socket, err := net.Dial("tcp", r.follower.STOMP)
	r.must(err)
	r.Cleanup(func() { _ = socket.Close() })
	r.must(socket.SetDeadline(time.Now().Add(featureLimit)))

	c := stompClient{stompConn{socket, bufio.NewReaderSize(socket, 64<<10)}, r}
	r.must(c.write(stomptest.Encode("CONNECT", "",
		"login", harness.ClusterUser, "passcode", harness.ClusterPassword, "accept-version", "1.2", "host", r.tenant)))
	c.skip("CONNECTED")
	return c
}

// skip reads a frame that must have a command.
func (c stompClient) skip(command string) {
	_, err := c.expect(command)
	c.r.must(err)
}

// request sends n frames without waiting, and reads a receipt for each.
func (c stompClient) request(n int, frame func(i int) string) {
	var frames strings.Builder
	for i := range n {
		frames.WriteString(frame(i))
	}

	var writer errgroup.Group
	writer.Go(func() error { return c.write(frames.String()) })
	for range n {
		c.skip("RECEIPT")
	}
	c.r.must(writer.Wait())
}

func stompSubscribe(id, destination string, more ...string) string {
	headers := []string{"id", id, "destination", destination, "ack", "client-individual", "prefetch-count", fmt.Sprint(backlogPrefetch)}
	return stomptest.Encode("SUBSCRIBE", "", append(headers, more...)...)
}

// listen subscribes n times to the queue "idle".
func (c stompClient) listen(n int) {
	c.request(n, func(i int) string { return stompSubscribe(fmt.Sprint(i), "/amq/queue/idle", "receipt", "r") })
}

// drain subscribes to a queue, and acknowledges n messages.
func (c stompClient) drain(queue string, n int) {
	c.r.must(c.write(stompSubscribe(queue, "/amq/queue/"+queue)))
	for range n {
		m, err := c.expect("MESSAGE")
		c.r.must(err)
		c.r.must(c.write(stomptest.Encode("ACK", "", "id", m.Headers["ack"])))
	}
}

func stompMessages(r *featureRun, n int) {
	r.declare("jobs")
	c := r.dialSTOMP()
	frame := stomptest.Encode("SEND", strings.Repeat("x", 1024), "destination", "/amq/queue/jobs", "persistent", "true", "receipt", "r")
	r.measure("Send N with receipts", func() { c.request(n, func(int) string { return frame }) })
	r.measure("Receive and acknowledge N", func() { c.drain("jobs", n) })
}

func stompTopics(r *featureRun, n int) {
	c := r.dialSTOMP()
	r.measure("Subscribe to N topics", func() {
		c.request(n, func(i int) string {
			return stompSubscribe(fmt.Sprint(i), fmt.Sprint("/topic/prices.", i), "receipt", "r")
		})
	})
	r.measure("Unsubscribe from N topics", func() {
		c.request(n, func(i int) string { return stomptest.Encode("UNSUBSCRIBE", "", "id", fmt.Sprint(i), "receipt", "r") })
	})
}

func stompIdleConsumers(r *featureRun, n int) {
	r.compareIdle(n, func(queue string, idle int) func() {
		c := r.dialSTOMP()
		c.listen(idle)
		return func() { c.drain(queue, backlogMessages) }
	})
}

func stompDeadWorker(r *featureRun, n int) {
	r.declare("jobs", "idle").publish("", "jobs", 1, job(100))
	worker := r.dialSTOMP()
	r.must(worker.write(stompSubscribe("jobs", "/amq/queue/jobs")))
	worker.skip("MESSAGE")
	r.measure("Subscribe N times to a queue", func() { worker.listen(n) })

	deliveries := r.dialAMQP(r.follower).consume("jobs", nil)
	r.measure("Redeliver the job of a dead worker with N subscriptions", func() {
		r.must(worker.Close())
		r.settle(deliveries, 1, acknowledge)
	})
}
