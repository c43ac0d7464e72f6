package directreply_test

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// replies implements directreply.Receiver.
type replies chan string

func (r replies) Reply(v *kernel.View) bool {
	select {
	case r <- string(v.Value):
		return true
	default:
		return false
	}
}

// A user without permissions receives replies, and replying needs write permission on the default
// exchange.
func TestReplyAddressNeedsNoPermission(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	in := make(replies, 2)
	l := brokertest.ConnectAs(t, b, "asks", "", "", "").ListenForReplies(in)
	p := brokertest.NewPublisher(t, brokertest.ConnectAs(t, b, "answers", "", `^amq\.default$`, ""))
	if matched := p.ToExchange("", l.Name(), "one"); matched != 1 || len(in) != 1 {
		t.Errorf("got %d matches and %d replies, want 1 and 1", matched, len(in))
	}

	mute := brokertest.ConnectAs(t, b, "mute", "", "", "").Publisher(nil)
	defer mute.Close()
	_, err := mute.ToExchange("", l.Name(), &kernel.Record{Value: []byte("no")}, kernel.PublishOptions{}, 0)
	brokertest.WantCode(t, err, kernel.CodeAccessRefused)

	other := brokertest.Connect(t, b)
	_, err = other.DeclareQueue(brokertest.Soon(t), topology.QueueSpec{Name: l.Name()})
	brokertest.WantCode(t, err, kernel.CodeAccessRefused)

	l.Close()
	if matched := p.ToExchange("", l.Name(), "two"); matched != 0 || len(in) != 1 || other.HasReplyAddress(l.Name()) {
		t.Errorf("after Close: got %d matches and %d replies in all, want 0, 1 and no address", matched, len(in))
	}
}

func TestReplyAddressNeedsNoCatalogCommit(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	c := brokertest.Connect(t, b)

	before := b.Controller.State().Revision()
	l := c.ListenForReplies(make(replies, 1))
	brokertest.NewPublisher(t, c).ToExchange("", l.Name(), "one")
	l.Close()
	if after := b.Controller.State().Revision(); after != before {
		t.Errorf("catalog revision = %d, want still %d", after, before)
	}
}
