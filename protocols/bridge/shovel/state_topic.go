package shovel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/mqttstring"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// The state topic has a connection of its own. That of a target has a long keep alive, so its will would come after half an
// hour, and both ends are closed whenever the shovel waits for its other end.

// reasonStateTopic begins the Status.Reason of a running shovel whose state topic is not up to date.
const reasonStateTopic = "state topic: "

// Announcement is a connection that has retained "1" on a state topic, and has the retained will "0" there.
type Announcement interface {
	// Hold waits until ctx ends or the connection is lost, and returns why. It then closes the connection in a way that
	// makes the broker publish the will.
	Hold(ctx context.Context) error
}

// FailsToAnnounce reports whether the Reason of a running shovel concerns only its state topic.
func (s *Status) FailsToAnnounce() bool { return strings.HasPrefix(s.Reason, reasonStateTopic) }

// stateEndpoint returns the end at whose broker the state topic is, or nil if the shovel has no such end.
func (s *Spec) stateEndpoint() *Endpoint {
	for _, e := range []*Endpoint{&s.Target, &s.Source} {
		if e.Remote() && e.Protocol == MQTT {
			return e
		}
	}
	return nil
}

// checkStateTopic validates Spec.StateTopic.
func (s *Spec) checkStateTopic() error {
	switch topic := s.StateTopic; {
	case topic == "":
		return nil
	case s.stateEndpoint() == nil:
		return errors.New("a state topic needs a source or a target at another MQTT broker")
	case kernel.HasWildcard(topic) || !mqttstring.Valid([]byte(topic)):
		return errors.New("the state topic must be an MQTT topic name, without wildcards or control characters")
	}
	return nil
}

// announce keeps the state topic at "1" whenever its broker can be reached, until ctx ends.
func (t *shovelTask) announce(ctx context.Context) {
	retry := wakeup.Backoff{Min: minWebhookPause, Max: cmp.Or(t.spec.MaxBackoff, defaultMaxBackoff)}
	for {
		began := time.Now()
		err := t.announceOnce(ctx)
		if ctx.Err() != nil {
			return
		}

		t.announceFailure.Store(new(fmt.Errorf("%s%w", reasonStateTopic, err)))
		if time.Since(began) >= recoveryTime {
			retry.Reset()
		}
		wakeup.Sleep(ctx, retry.Next())
	}
}

// announceOnce connects, and returns why it has failed or why the connection has ended.
func (t *shovelTask) announceOnce(ctx context.Context) error {
	if t.leader.AwaitLease(ctx) != nil { // it would take over the connection of the next leader
		return errNotLeader
	}
	if err := checkOwner(t.s.cfg.View.Directory(), t.spec); err != nil {
		return err
	}

	a, err := dial(t.spec.stateEndpoint(), func(uri string) (Announcement, error) { return t.s.cfg.Remote.Announce(ctx, t.spec, uri) })
	if err != nil {
		return err
	}
	t.announceFailure.Store(nil)
	return a.Hold(ctx)
}
