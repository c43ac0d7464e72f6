package broker

import (
	"context"
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
)

// Consumer group metadata (members and assignments) is persisted for the next
// coordinator. The broker treats it as opaque KV state:
//
//	key   "m/" tenant NUL protocol NUL group
//	value version byte, coordinator data
//
// Protocol and group names contain no NUL.
const (
	groupMetadataPrefix  = "m/"
	groupMetadataVersion = 1
	// maxGroupMetadata limits one group's metadata in bytes; the next constant limits a
	// listing.
	maxGroupMetadata = 9 << 20
	maxListedGroups  = 10000
)

func groupMetadataKey(by FencingToken, tenant, group string) []byte {
	return []byte(groupMetadataPrefix + tenant + "\x00" + string(by.Protocol) + "\x00" + group)
}

// errNoSpace means that the disk is too full for group metadata. Groups continue, and
// the stored copy stays as it was.
var errNoSpace = &kernel.Error{Code: kernel.CodePressure, Detail: "no disk space for consumer group metadata"}

// GroupMetadata returns the metadata stored by earlier coordinators, or nil. Errors:
// CodeFenced (stale coordinator), CodeCorrupt (unknown version).
func (b *Broker) GroupMetadata(ctx context.Context, by FencingToken, tenant, group string) ([]byte, error) {
	if err := b.checkGroupAccess(ctx, by, tenant, group); err != nil {
		return nil, err
	}
	value, err := b.durable.Get(groupMetadataKey(by, tenant, group))
	switch {
	case err != nil || value == nil:
		return nil, err
	case len(value) == 0 || value[0] != groupMetadataVersion:
		return nil, kernel.Errorf(kernel.CodeCorrupt, KindGroup, group, "unknown version of consumer group metadata")
	}
	return value[1:], nil
}

// checkGroupAccess validates the names and the coordinator's fencing token.
func (b *Broker) checkGroupAccess(ctx context.Context, by FencingToken, tenant, group string) error {
	if err := kernel.CheckName("group", group); err != nil {
		return err
	}
	if !b.HasTenant(tenant) {
		return noTenant(tenant)
	}
	_, err := b.coordinates(ctx, by, tenant, group)
	return err
}

// PutGroupMetadata stores a group's metadata; nil deletes it. The write is either
// visible to the next coordinator or fenced. Errors are those of GroupMetadata,
// CodeTooLarge, CodePressure (disk full) and CodeUnknown.
func (b *Broker) PutGroupMetadata(ctx context.Context, by FencingToken, tenant, group string, value []byte) error {
	if len(value) > maxGroupMetadata {
		return kernel.Errorf(kernel.CodeTooLarge, KindGroup, group, "consumer group metadata exceeds %d bytes", maxGroupMetadata)
	}
	if err := b.checkGroupAccess(ctx, by, tenant, group); err != nil {
		return err
	}
	if !b.durable.HasSpace(len(value)) {
		return errNoSpace
	}
	e := placement.KV{Key: groupMetadataKey(by, tenant, group)}
	if value != nil {
		e.Value = append([]byte{groupMetadataVersion}, value...)
	}
	return b.putBy(ctx, by, tenant, group, []placement.KV{e})
}

// StoredGroups lists up to 10,000 groups with stored metadata that belong to this
// coordinator.
func (b *Broker) StoredGroups(ctx context.Context, by FencingToken, tenant string) ([]string, error) {
	now, err := b.Coordinators(ctx, by.Protocol)
	if err != nil {
		return nil, err
	}
	prefix := groupMetadataKey(by, tenant, "")
	var names []string
	err = b.durable.Iterate(prefix, func(key, _ []byte) error {
		name := string(key[len(prefix):])
		if len(names) < maxListedGroups && now.check(by, tenant, name) == nil {
			names = append(names, name)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("list consumer groups of %q: %w", tenant, err)
	}
	return names, nil
}
