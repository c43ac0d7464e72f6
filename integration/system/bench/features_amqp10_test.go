package bench

import (
	"net"

	amqp10 "github.com/Azure/go-amqp"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

var amqp10Features = []feature{
	{"amqp10-messages", 500, results.RabbitMQ, amqp10Messages},
	{"amqp10-idle-consumers", 20, results.RabbitMQ, amqp10IdleConsumers},
	{"amqp10-dead-worker", 20, results.RabbitMQ, amqp10DeadWorker},
}

// amqp10Client is a connection of a featureRun to the follower, with one session.
type amqp10Client struct {
	*amqp10.Session
	r      *featureRun
	socket net.Conn
}

func (r *featureRun) dialAMQP10() *amqp10Client {
	socket, err := net.Dial("tcp", r.follower.AMQP)
	r.must(err)
	r.Cleanup(func() { _ = socket.Close() })

	conn, err := amqp10.NewConn(r.ctx, socket, &amqp10.ConnOptions{
		HostName: "vhost:" + r.tenant,
		SASLType: amqp10.SASLTypePlain(harness.ClusterUser, harness.ClusterPassword),
	})
	r.must(err)
	session, err := conn.NewSession(r.ctx, nil)
	r.must(err)
	return &amqp10Client{session, r, socket}
}

func (c *amqp10Client) attach(queue string) *amqp10.Receiver {
	receiver, err := c.NewReceiver(c.r.ctx, "/queues/"+queue, &amqp10.ReceiverOptions{Credit: backlogPrefetch})
	c.r.must(err)
	return receiver
}

// listen attaches n receivers to the queue "idle".
func (c *amqp10Client) listen(n int) {
	for range n {
		c.attach("idle")
	}
}

func (r *featureRun) accept(from *amqp10.Receiver, n int) {
	for range n {
		m, err := from.Receive(r.ctx, nil)
		r.must(err)
		r.must(from.AcceptMessage(r.ctx, m))
	}
}

func amqp10Messages(r *featureRun, n int) {
	r.declare("jobs")
	c := r.dialAMQP10()
	sender, err := c.NewSender(r.ctx, "/queues/jobs", nil)
	r.must(err)

	r.measure("Send N, and await their outcomes", func() {
		m := &amqp10.Message{Header: &amqp10.MessageHeader{Durable: true}, Data: [][]byte{job(1024).Body}}
		receipts := make([]amqp10.SendReceipt, n)
		for i := range receipts {
			receipts[i], err = sender.SendWithReceipt(r.ctx, m, nil)
			r.must(err)
		}
		for _, receipt := range receipts {
			state, err := receipt.Wait(r.ctx)
			if _, isAccepted := state.(*amqp10.StateAccepted); !isAccepted {
				r.Fatalf("got the outcome %T and %v, want accepted", state, err)
			}
		}
	})
	r.measure("Receive and accept N", func() { r.accept(c.attach("jobs"), n) })
}

func amqp10IdleConsumers(r *featureRun, n int) {
	r.compareIdle(n, func(queue string, idle int) func() {
		c := r.dialAMQP10()
		c.listen(idle)
		return func() { r.accept(c.attach(queue), backlogMessages) }
	})
}

func amqp10DeadWorker(r *featureRun, n int) {
	r.declare("jobs", "idle").publish("", "jobs", 1, job(100))
	worker := r.dialAMQP10()
	_, err := worker.attach("jobs").Receive(r.ctx, nil)
	r.must(err)
	r.measure("Attach N receivers", func() { worker.listen(n) })

	heir := r.dialAMQP10().attach("jobs")
	r.measure("Redeliver the job of a dead worker with N receivers", func() {
		r.must(worker.socket.Close())
		r.accept(heir, 1)
	})
}
