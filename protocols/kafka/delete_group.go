package kafka

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// DeleteGroup deletes a consumer group or a share group for a client of another protocol. It sends
// DeleteGroups to the coordinator, which alone knows the members, and applies the client's permissions.
// Errors: CodeNotFound, CodeAccessRefused, CodePrecondition, CodeUnavailable, CodeUnknown.
func DeleteGroup(ctx context.Context, c *broker.Conn, name string) error {
	if len(name) > maxString {
		return kernel.NewError(kernel.CodeNotFound, "the name of a group has at most %d bytes", maxString)
	}

	const sizeBytes, correlationBytes = 4, 4
	req := &kmsg.DeleteGroupsRequest{Groups: []string{name}}
	frame := kmsg.NewRequestFormatter().AppendRequest(nil, req, 0)[sizeBytes:]
	encoded, err := c.Broker().ConsumerGroups.Ask(ctx, c.Identity(), "", frame)
	if err != nil {
		return err
	}

	var resp kmsg.DeleteGroupsResponse
	if len(encoded) < correlationBytes || resp.ReadFrom(encoded[correlationBytes:]) != nil || len(resp.Groups) != 1 {
		return fmt.Errorf("the coordinator of group %q sent an invalid response", name)
	}

	fail := func(code kernel.Code, reason string) error {
		return kernel.Errorf(code, "group", name, "cannot delete group '%s': %s", name, reason)
	}
	switch err := kerr.ErrorForCode(resp.Groups[0].ErrorCode); err {
	case nil:
		return nil
	case kerr.GroupIDNotFound, kerr.InvalidGroupID:
		return fail(kernel.CodeNotFound, "it does not exist")
	case kerr.GroupAuthorizationFailed:
		return fail(kernel.CodeAccessRefused, "access is refused")
	case kerr.NonEmptyGroup:
		return fail(kernel.CodePrecondition, "it has members")
	case kerr.PolicyViolation:
		return fail(kernel.CodePrecondition, "it is a queue or an MQTT shared subscription; delete it as a queue")
	default:
		return fail(kernel.CodeUnavailable, err.Error())
	}
}
