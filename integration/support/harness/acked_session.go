package harness

import (
	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"
	"github.com/eclipse/paho.golang/paho/session"
	"github.com/eclipse/paho.golang/paho/session/state"
)

// ackedSession is a paho.ClientConfig Session that forwards each MQTT 5 message after
// its ack is written. Ordinary handlers run before the ack, so a test that disconnects
// right after receiving could see a redelivery.
type ackedSession struct {
	session.SessionManager
	to chan<- *paho.Publish
}

// NewAckingClient returns an MQTT 5 client with an empty session, which sends each message to a channel once it needs no
// further ack. It replaces the Session and the OnPublishReceived of config.
func NewAckingClient(config paho.ClientConfig, to chan<- *paho.Publish) *paho.Client {
	forwardQoS0 := func(m paho.PublishReceived) (bool, error) {
		if m.Packet.QoS == 0 { // the session does not see it
			to <- m.Packet
		}
		return true, nil
	}

	config.Session = &ackedSession{SessionManager: state.NewInMemory(), to: to}
	config.OnPublishReceived = []func(paho.PublishReceived) (bool, error){forwardQoS0}
	return paho.NewClient(config)
}

// Ack acknowledges a message, and passes it on.
func (a *ackedSession) Ack(p *packets.Publish) error {
	err := a.SessionManager.Ack(p)
	a.to <- paho.PublishFromPacketPublish(p)
	return err
}
