package broker

import (
	"context"
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
)

// Memberships are what coordinators of groups of readers write down of them, for those that
// follow: who is a member, and what it was assigned. Nobody else looks into it. They are
// keyed state of the durable placement group:
//
//	key   "m/" tenant NUL protocol NUL group
//	value version, and what the coordinator has given
//
// Neither a protocol's nor a group's name contains a NUL.
const (
	membershipPrefix  = "m/"
	membershipVersion = 1
	// maxMembership bounds one, in bytes, and maxMemberships a list of names.
	maxMembership  = 9 << 20
	maxMemberships = 10000
)

func membershipKey(by Office, tenant, group string) []byte {
	return []byte(membershipPrefix + tenant + "\x00" + string(by.Protocol) + "\x00" + group)
}

// errNoRoom says that the disk is too full to keep a membership: groups go on, with what was
// kept before.
var errNoRoom = &kernel.Error{Code: kernel.CodePressure, Detail: "the disk has no room for a membership"}

// Membership returns what is kept of a group for its coordinator, nil if that is nothing: all
// that was kept by the coordinators before. CodeFenced as for Coordinates; CodeNotImplemented:
// nothing is kept now; CodeCorrupt: what is there is of another version.
func (b *Broker) Membership(ctx context.Context, by Office, tenant, group string) ([]byte, error) {
	if err := b.keeps(ctx, by, tenant, group); err != nil {
		return nil, err
	}
	value, err := b.durable.Get(membershipKey(by, tenant, group))
	switch {
	case err != nil || value == nil:
		return nil, err
	case len(value) == 0 || value[0] != membershipVersion:
		return nil, kernel.Errorf(kernel.CodeCorrupt, KindGroup, group, "its membership is of an unknown version")
	}
	return value[1:], nil
}

// keeps says whether that office may ask for the membership of a group, or why not.
func (b *Broker) keeps(ctx context.Context, by Office, tenant, group string) error {
	if err := kernel.CheckName("group", group); err != nil {
		return err
	}
	if !b.HasTenant(tenant) {
		return noTenant(tenant)
	}
	_, err := b.coordinates(ctx, by, tenant, group)
	return err
}

// KeepMembership keeps that of a group, as its coordinator has it; nil removes it. Errors as
// for Membership, and CodeTooLarge, CodePressure (the
// disk is full), CodeUnknown. A coordinator that follows finds it, or it was not kept:
// what was asked for in an earlier tenure is refused from then on.
func (b *Broker) KeepMembership(ctx context.Context, by Office, tenant, group string, value []byte) error {
	if len(value) > maxMembership {
		return kernel.Errorf(kernel.CodeTooLarge, KindGroup, group, "its membership is longer than %d bytes", maxMembership)
	}
	if err := b.keeps(ctx, by, tenant, group); err != nil {
		return err
	}
	if !b.durable.HasSpace(len(value)) {
		return errNoRoom
	}
	e := placement.KV{Key: membershipKey(by, tenant, group)}
	if value != nil {
		e.Value = append([]byte{membershipVersion}, value...)
	}
	return b.putBy(ctx, by, tenant, group, []placement.KV{e})
}

// Memberships lists the groups of a tenant of which something is kept and which that office
// coordinates, the first 10,000 by name.
func (b *Broker) Memberships(ctx context.Context, by Office, tenant string) ([]string, error) {
	now, err := b.Coordinators(ctx, by.Protocol)
	if err != nil {
		return nil, err
	}
	prefix := membershipKey(by, tenant, "")
	var names []string
	err = b.durable.Iterate(prefix, func(key, _ []byte) error {
		name := string(key[len(prefix):])
		if len(names) < maxMemberships && now.check(by, tenant, name) == nil {
			names = append(names, name)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("memberships of %q: %w", tenant, err)
	}
	return names, nil
}
