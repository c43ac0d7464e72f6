package session

import (
	"context"

	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
)

// willSubject returns the access.Subject that publishes the will of c to a topic. Errors: those of
// access.Rights.Err.
func willSubject(c *topology.Client, topic string) ([]byte, error) {
	r := c.Rights()
	if r == nil || c.IsOperator() || (r.Delegated() && !(topology.Sender{Rights: r}).MayPublish(topic)) {
		return []byte(c.Identity().User), r.Err() // without a grant, an external identity has no permissions
	}
	return []byte(r.WillSubject(topic)), nil
}

// RenewWill stores the client's current grant with its will, if it has one.
func (s *Session) RenewWill(ctx context.Context) error {
	if s.willTopic == "" || s.detached.Load() {
		return nil
	}
	subject, err := willSubject(s.client, s.willTopic)
	if err != nil {
		return err
	}
	_, err = callManager(ctx, s, sessionpb.ManagerClient.RenewWill,
		&sessionpb.RenewWillRequest{Holder: s.holder, Subject: subject})
	return err
}

// RenewWill implements sessionpb.ManagerServer.
func (m *manager) RenewWill(ctx context.Context, req *sessionpb.RenewWillRequest) (*kernelpb.Empty, error) {
	r, err := m.lockHeld(ctx, req.Holder)
	if err != nil {
		return nil, err
	}
	defer r.finishLater()
	if r.Will != nil {
		r.Will.Subject = req.Subject
		r.dirty = true
	}
	return &kernelpb.Empty{}, r.commit()
}
