package ledger

import (
	amqp10 "github.com/Azure/go-amqp"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func (f *flow) sessionAt(at harness.Addresses) *amqp10.Session {
	_, session, err := at.OpenAMQP10(f.t, harness.ClusterUser, harness.ClusterPassword)
	harness.Must(f.t, err)
	return session
}

// amqp10Links sends unsettled messages to a queue, whose receiver accepts them.
func (f *flow) amqp10Links() sender {
	f.queueAt(f.to)
	receiver, err := f.sessionAt(f.to).NewReceiver(f.ctx, "/queues/"+f.name, &amqp10.ReceiverOptions{Credit: 16})
	harness.Must(f.t, err)
	go func() {
		for {
			m, err := receiver.Receive(f.ctx, nil)
			if err != nil {
				f.fail(err, "receive")
				return
			}
			f.receive(m.GetData())
			f.fail(receiver.AcceptMessage(f.ctx, m), "settle")
		}
	}()

	link, err := f.sessionAt(f.from).NewSender(f.ctx, "/queues/"+f.name, nil)
	harness.Must(f.t, err)
	return func(body []byte) error { return harness.SendAccepted(f.ctx, link, amqp10.NewMessage(body)) }
}
