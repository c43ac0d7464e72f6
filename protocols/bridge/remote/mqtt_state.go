package remote

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net"
	"net/url"

	"github.com/eclipse/paho.golang/paho"

	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
	"github.com/trivium-mq/trivium/protocols/mqtt"
)

// The payloads of a state topic, as Mosquitto's bridges write them.
var (
	stateUp   = []byte("1")
	stateDown = []byte("0")
)

// announcement implements shovel.Announcement. It is a target with a will, and with the short keep alive.
type announcement struct {
	target  shovel.Target
	socket  net.Conn
	failure *failure
}

// Announce implements shovel.Dialer.
func (Dialer) Announce(ctx context.Context, spec *shovel.Spec, uri string) (shovel.Announcement, error) {
	u, err := shovel.ParseURI(uri)
	if err != nil {
		return nil, err
	}
	query := u.Query()
	query.Set(shovel.ParameterClientID, stateClientID(query.Get(shovel.ParameterClientID), spec.StateTopic))
	u.RawQuery = query.Encode()

	state := mqtt.Publication{Topic: spec.StateTopic, QoS: bridgeQoS, Retain: true, Payload: stateUp, Properties: []byte{0}}
	view, err := viewOfMQTT(&state)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	a, err := openMQTT(ctx, spec, u, openAnnouncement, openAnnouncement3)
	if err != nil {
		return nil, err
	}

	up := &shovel.Message{View: view, Key: spec.StateTopic, Err: net.ErrClosed}
	if err = a.target.Send(ctx, []*shovel.Message{up}); err == nil {
		err = up.Err
	}
	if err != nil {
		a.close()
		return nil, err
	}
	return a, nil
}

// stateClientID returns the client ID for a state topic. It is the same after the shovel was created again, so that the
// new connection takes over the old one, whose will could otherwise come later and mark the link as down.
func stateClientID(stated, topic string) string {
	if stated != "" {
		return stated + "-state"
	}
	sum := sha256.Sum256([]byte(topic))
	return fmt.Sprintf("shovelState%x", sum[:6]) // 23 characters; see clientName
}

func openAnnouncement(ctx context.Context, spec *shovel.Spec, u *url.URL) (*announcement, error) {
	t, err := dialMQTTTarget(ctx, u, &paho.Connect{
		CleanStart:  true,
		KeepAlive:   keepAliveSeconds,
		WillMessage: &paho.WillMessage{Topic: spec.StateTopic, Payload: stateDown, QoS: bridgeQoS, Retain: true},
	})
	if err != nil {
		return nil, err
	}
	return &announcement{t, t.socket, &t.failure}, nil
}

func openAnnouncement3(ctx context.Context, spec *shovel.Spec, u *url.URL) (*announcement, error) {
	t, err := dialMQTT3Target(ctx, u, "", spec.StateTopic)
	if err != nil {
		return nil, err
	}
	return &announcement{t, t.socket, &t.failure}, nil
}

// Hold implements shovel.Announcement.
func (a *announcement) Hold(ctx context.Context) error {
	defer a.close()
	select {
	case <-a.failure.lost:
		return a.failure.mqttReason()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// close closes the socket first, because a DISCONNECT would cancel the will.
func (a *announcement) close() {
	_ = a.socket.Close() // it may have failed already
	a.target.Close()
}
