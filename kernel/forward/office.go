package forward

import (
	"context"
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/edge"
	"github.com/trivium-mq/trivium/metasvc/codec"
)

var _ edge.Coordinating = (*Host)(nil)

// Coordinators implements edge.Coordinating.
func (h *Host) Coordinators(ctx context.Context, p kernel.Protocol) (broker.Coordination, error) {
	r, err := h.office(ctx, askCoordinators, broker.FencingToken{Protocol: p}, "", "", nil)
	if err != nil {
		return broker.Coordination{}, err
	}
	c := broker.Coordination{Nodes: several(r, r.tenure), Last: r.Uint()}
	if err := r.Done(); err != nil {
		return broker.Coordination{}, either(nil, err)
	}
	return c, nil
}

// office asks what a coordinator asks: in which office, of which group of which tenant.
func (h *Host) office(ctx context.Context, what byte, by broker.FencingToken, tenant, group string, value []byte) (*reader, error) {
	b := codec.AppendString(appendTenure([]byte{what}, by.CoordinatorEpoch), string(by.Protocol))
	b = codec.AppendString(codec.AppendString(b, tenant), group)
	return h.call(ctx, appendBytes(b, value))
}

// GroupMetadata implements edge.Coordinating.
func (h *Host) GroupMetadata(ctx context.Context, by broker.FencingToken, tenant, group string) ([]byte, error) {
	r, err := h.office(ctx, askMembership, by, tenant, group, nil)
	if err != nil {
		return nil, err
	}
	value := r.bytes()
	return value, either(nil, r.Done())
}

// PutGroupMetadata implements edge.Coordinating.
func (h *Host) PutGroupMetadata(ctx context.Context, by broker.FencingToken, tenant, group string, value []byte) error {
	r, err := h.office(ctx, askKeepMembership, by, tenant, group, value)
	if err != nil {
		return err
	}
	return either(nil, r.Done())
}

// StoredGroups implements edge.Coordinating.
func (h *Host) StoredGroups(ctx context.Context, by broker.FencingToken, tenant string) ([]string, error) {
	r, err := h.office(ctx, askMemberships, by, tenant, "", nil)
	if err != nil {
		return nil, err
	}
	names := several(r, r.String)
	return names, either(nil, r.Done())
}

// answerOffice answers what a coordinator asks, which speaks for itself only.
func (s *Server) answerOffice(ctx context.Context, from string, req []byte) ([]byte, error) {
	r := read(req)
	what, by := r.Byte(), broker.FencingToken{CoordinatorEpoch: r.tenure(), Protocol: kernel.Protocol(r.String())}
	tenant, group, value := r.String(), r.String(), r.bytes()
	if err := r.Done(); err != nil || what != askCoordinators && by.Node != from {
		return nil, fmt.Errorf("%w: invalid coordinator request: %w", errMalformed, err)
	}
	b := s.serving()
	if b == nil {
		return appendError(nil, errGone()), nil
	}
	answer := appendError(nil, nil)
	var err error
	switch what {
	case askCoordinators:
		var c broker.Coordination
		if c, err = b.Coordinators(ctx, by.Protocol); err == nil {
			answer = codec.AppendUint(appendTenures(answer, c.Nodes), c.Last)
		}
	case askMembership:
		if value, err = b.GroupMetadata(ctx, by, tenant, group); err == nil {
			answer = appendBytes(answer, value)
		}
	case askKeepMembership:
		err = b.PutGroupMetadata(ctx, by, tenant, group, value)
	default:
		var names []string
		if names, err = b.StoredGroups(ctx, by, tenant); err == nil {
			answer = appendNames(answer, names)
		}
	}
	if err != nil {
		return appendError(nil, err), nil
	}
	return answer, nil
}
