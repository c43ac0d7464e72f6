package harness

import (
	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"
	"github.com/eclipse/paho.golang/paho/session"
	"github.com/eclipse/paho.golang/paho/session/state"
)

// AckedSession is a paho.ClientConfig Session that forwards each MQTT 5 message after
// its ack is written. Ordinary handlers run before the ack, so a test that disconnects
// right after receiving could see a redelivery.
type AckedSession struct {
	session.SessionManager
	to chan<- *paho.Publish
}

// NewAckedSession returns an empty session that sends acked messages to a channel.
func NewAckedSession(to chan<- *paho.Publish) *AckedSession {
	return &AckedSession{SessionManager: state.NewInMemory(), to: to}
}

// Ack acknowledges a message, and passes it on.
func (a *AckedSession) Ack(p *packets.Publish) error {
	err := a.SessionManager.Ack(p)
	a.to <- paho.PublishFromPacketPublish(p)
	return err
}
