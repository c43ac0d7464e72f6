package accounts

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// maxPermissionChecks limits the checks of one request.
const maxPermissionChecks = 100

// Kinds of a permissionCheck besides those of package topology.
const (
	kindMQTT  = "mqtt"  // an MQTT topic name or filter
	kindVHost = "vhost" // at least one name in the tenant
)

var (
	checkedKinds = []string{
		topology.KindQueue, topology.KindExchange, topology.KindTopic, topology.KindGroup, kindMQTT, kindVHost,
	}
	checkedActions = map[string]kernel.Action{"configure": kernel.Configure, "write": kernel.Write, "read": kernel.Read}
)

// permissionCheck asks whether the user has a permission.
type permissionCheck struct {
	vhost      string
	action     kernel.Action
	kind, name string
}

func parsePermissionCheck(text string) (permissionCheck, error) {
	var parts []string
	if json.Unmarshal([]byte(text), &parts) == nil && len(parts) == 4 {
		if action, ok := checkedActions[parts[1]]; ok && slices.Contains(checkedKinds, parts[2]) {
			return permissionCheck{vhost: parts[0], action: action, kind: parts[2], name: parts[3]}, nil
		}
	}
	return permissionCheck{}, rest.BadRequest(`check must be a JSON array of tenant, permission, kind and name, ` +
		`such as ["/","read","queue","orders"]`)
}

// getAllowed tells users about their own permissions, so that the console
// offers only what will succeed. A negative answer is not a denial, and is not logged.
func getAllowed(c *request.Caller, req *api.AllowedRequest) ([]bool, error) {
	texts := req.Checks
	if len(texts) > maxPermissionChecks {
		return nil, rest.BadRequest(fmt.Sprintf("a request can have at most %d checks", maxPermissionChecks))
	}

	answers := make([]bool, len(texts))
	checks := make([]permissionCheck, len(texts))
	byVHost := map[string][]int{}
	for i, text := range texts {
		var err error
		if checks[i], err = parsePermissionCheck(text); err != nil {
			return nil, err
		}
		byVHost[checks[i].vhost] = append(byVHost[checks[i].vhost], i)
	}

	for vhost, indexes := range byVHost {
		if !c.HasAccess(vhost) {
			continue
		}

		err := c.WithConn(vhost, func(conn *broker.Conn) error {
			for _, i := range indexes {
				answers[i] = c.Ctx.Err() == nil && isAllowed(c, conn, checks[i])
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}

	return answers, nil
}

func isAllowed(c *request.Caller, conn *broker.Conn, p permissionCheck) bool {
	switch {
	case p.kind == kindVHost:
		return !conn.Rights().MayNothing(p.action)
	case p.kind == kindMQTT && p.action == kernel.Read:
		return conn.MayReadTopic(kernel.Filter, p.name)
	case p.kind == kindMQTT:
		return p.action == kernel.Write && conn.MayPublishName(p.name)
	case p.kind == topology.KindExchange && p.action == kernel.Write:
		return conn.Checker().Publisher(p.name).Allowed
	case p.kind == topology.KindQueue && p.action == kernel.Read:
		if q, ok := c.Status.Queue(p.vhost, p.name); ok && !conn.MayReadTopic(q.Address.Kind, q.Address.Topic) {
			return false
		}
	}
	return conn.May(p.action, p.kind, p.name)
}
