package objects

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/match"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// maxNamedLosses is how many queues and topics a refusal names.
const maxNamedLosses = 5

// refuseLosses returns the error of an api.LossGuard, or nil if there are no losses. The largest loss must come first.
func refuseLosses(losses ...match.Loss) error {
	if len(losses) == 0 {
		return nil
	}

	var clauses []string
	for _, loss := range losses[:min(len(losses), maxNamedLosses)] {
		clauses = append(clauses, loss.Text)
	}
	if more := len(losses) - maxNamedLosses; more > 0 {
		clauses = append(clauses, fmt.Sprintf("and %d more%s", more, describeTotal(losses)))
	}
	return rest.NewError(http.StatusConflict, "would_discard", strings.Join(clauses, "; "))
}

// describeTotal returns a text such as " (30 messages in total)", or "" if the size of a loss is unknown.
func describeTotal(losses []match.Loss) string {
	var total int64
	var bound string
	for _, loss := range losses {
		if loss.Messages == 0 {
			return ""
		}
		if !loss.IsExact {
			bound = "up to "
		}
		total += loss.Messages
	}
	return fmt.Sprintf(" (%s%d messages in total)", bound, total)
}

// guardChange applies a guard to the change of a tenant that edit makes in a draft.
func guardChange(c *request.Caller, guard api.LossGuard, tenant string, edit func(*match.Draft)) error {
	if !guard.KeepMessages {
		return nil
	}

	draft := match.NewDraft(c.Broker.View)
	edit(draft)
	return refuseLosses(draft.Losses(c.Ctx, c.Broker.Status, tenant)...)
}

// guardPolicy applies a guard to setting a policy.
func guardPolicy(c *request.Caller, guard api.LossGuard, p kernel.Policy) error {
	return guardChange(c, guard, p.Tenant, func(d *match.Draft) { d.PutPolicies([]kernel.Policy{p}, nil) })
}

// guardTopic applies a guard to a change of a topic's settings; see topology.Client.PreviewSettings.
func guardTopic(
	c *request.Caller,
	guard api.LossGuard,
	conn *broker.Conn,
	name string,
	changes []kernel.ConfigChange,
	retentionMs *int64,
) error {
	if !guard.KeepMessages {
		return nil
	}

	next, err := conn.PreviewSettings(name, changes, retentionMs)
	if err != nil {
		return err
	}
	return guardChange(c, guard, next.Tenant, func(d *match.Draft) { d.ReplaceTopic(&next) })
}
