package objects

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/preview"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// maxNamedLosses is how many queues and topics a refusal names.
const maxNamedLosses = 5

// refuseLosses returns the error of an api.LossGuard, or nil if there are no losses. The largest loss must come first.
func refuseLosses(c *request.Caller, losses ...preview.Loss) error {
	if len(losses) == 0 {
		return nil
	}

	maySee := func(tenant, name string) bool {
		var g kafkaGroup
		g.Name = name
		visible, err := visibleKafkaGroups(c, tenant, []kafkaGroup{g})
		return err == nil && len(visible) > 0
	}

	var clauses []string
	for _, loss := range losses[:min(len(losses), maxNamedLosses)] {
		clauses = append(clauses, loss.Describe(maySee))
	}
	if more := len(losses) - maxNamedLosses; more > 0 {
		clauses = append(clauses, fmt.Sprintf("and %d more%s", more, describeTotal(losses)))
	}
	return rest.NewError(http.StatusConflict, "would_discard", strings.Join(clauses, "; "))
}

// describeTotal returns a text such as " (30 messages in total)", or "" if the size of a loss is unknown.
func describeTotal(losses []preview.Loss) string {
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

// tryChange makes a change of a tenant on a copy of the catalog. It returns the error of the change, or that of the guard.
func tryChange(c *request.Caller, guard api.LossGuard, tenant string, change func(*topology.Service) error) (*preview.Preview, error) {
	p := preview.New(c.Broker, c.Bridges.Shovels)
	if err := change(p.After.Topology); err != nil || !guard.KeepMessages {
		return p, err
	}
	return p, refuseLosses(c, p.Losses(c.Ctx, tenant)...)
}

// changeGuarded makes a change of one commit, unless the guard refuses it.
func changeGuarded(c *request.Caller, guard api.LossGuard, tenant string, change func(*topology.Service) error) error {
	if guard.KeepMessages {
		if _, err := tryChange(c, guard, tenant, change); err != nil {
			return err
		}
	}
	return change(c.Topology)
}

// changeInSteps makes a change of several commits. It makes none if the guard or one of the steps would refuse.
func changeInSteps(c *request.Caller, guard api.LossGuard, conn *broker.Conn, steps func(*topology.Client) error) error {
	_, err := tryChange(c, guard, conn.Tenant().Name(), func(s *topology.Service) error {
		client, err := s.NewClientLike(conn.Client)
		if err != nil {
			return err
		}
		return steps(client)
	})
	if err != nil {
		return err
	}
	return steps(conn.Client)
}
