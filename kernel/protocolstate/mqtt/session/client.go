package session

import (
	"context"
	"errors"

	"google.golang.org/grpc"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
)

// managerClient calls the manager of a data group. If that is on this node, the calls that every
// connection makes skip the router and its copies of the messages.
type managerClient struct {
	sessionpb.ManagerClient
	service *Service
	group   uint32
}

// managerAt returns a client for the manager of a data group.
func (s *Service) managerAt(l kernel.Location) sessionpb.ManagerClient {
	if c, ok := s.clients.Load(l.Group); ok {
		return c.(*managerClient)
	}
	c := &managerClient{sessionpb.NewManagerClient(s.cfg.Router.At(l)), s, l.Group}
	s.clients.Store(l.Group, c)
	return c
}

// callLocal calls a method of the group's manager directly, if the manager is on this node. If done is false, the
// caller must make the call through the router.
func callLocal[Req, Res any](
	ctx context.Context,
	c *managerClient,
	method func(*manager, context.Context, Req) (Res, error),
	req Req,
) (res Res, done bool, err error) {
	m, ok := c.service.managerOf(c.group)
	if !ok {
		return res, false, nil
	}
	res, err = method(m, ctx, req)
	switch {
	case err != nil && ctx.Err() != nil:
		return res, true, kernel.NewError(kernel.CodeUnknown, "the outcome is unknown: %v", err)
	case kernel.UnavailableOrUnknown(err), errors.Is(err, context.Canceled):
		return res, false, nil
	}
	return res, true, err
}

func (c *managerClient) Attach(
	ctx context.Context,
	req *sessionpb.AttachRequest,
	opts ...grpc.CallOption,
) (*sessionpb.AttachResponse, error) {
	if res, done, err := callLocal(ctx, c, (*manager).Attach, req); done {
		return res, err
	}
	return c.ManagerClient.Attach(ctx, req, opts...)
}

func (c *managerClient) Detach(
	ctx context.Context,
	req *sessionpb.DetachRequest,
	opts ...grpc.CallOption,
) (*kernelpb.Empty, error) {
	if res, done, err := callLocal(ctx, c, (*manager).Detach, req); done {
		return res, err
	}
	return c.ManagerClient.Detach(ctx, req, opts...)
}

func (c *managerClient) Subscribe(
	ctx context.Context,
	req *sessionpb.SubscribeRequest,
	opts ...grpc.CallOption,
) (*sessionpb.SubscribeResponse, error) {
	if res, done, err := callLocal(ctx, c, (*manager).Subscribe, req); done {
		return res, err
	}
	return c.ManagerClient.Subscribe(ctx, req, opts...)
}

// attachAtSlot sends req to the manager of the session's slot, and sets s.attachedAt. After an error, s.attachedAt is
// zero if no manager was called.
func (s *Session) attachAtSlot(ctx context.Context, req *sessionpb.AttachRequest) (*sessionpb.AttachResponse, error) {
	cfg := &s.service.cfg
	t := s.client.Tenant()
	for !t.Dropped() {
		location, ok := t.SessionGroup(s.clientID)
		if !ok {
			if err := cfg.Topology.AssignSlots(ctx, t); err != nil {
				return nil, err
			}
			continue
		}

		s.attachedAt = location
		req.Revision = cfg.View.State().Revision()
		res, err := s.service.managerAt(location).Attach(ctx, req)
		if err != nil || res.MovedAt == 0 {
			return res, err
		}
		if err := cfg.Controller.AwaitRevision(ctx, res.MovedAt); err != nil {
			return nil, err
		}
	}

	return nil, topology.NoTenant(s.tenant)
}
