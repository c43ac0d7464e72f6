package admin

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/node/alarm"
	"github.com/trivium-mq/trivium/kernel/rules/amqpmessage"
)

// health is the response of the unauthenticated health checks.
type health struct {
	Status string `json:"status"` // "ok" or "failed"
	Reason string `json:"reason,omitempty"`
}

// live is GET /health/live. It succeeds while the process is responsive.
func live(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, http.StatusOK, health{Status: "ok"})
}

// ready is GET /health/ready. It returns 503 with the reason if the node cannot serve
// clients.
func (s *Server) ready(w http.ResponseWriter, _ *http.Request) {
	if err := s.cfg.Ready(); err != nil {
		writeJSON(w, http.StatusServiceUnavailable, health{Status: "failed", Reason: err.Error()})
		return
	}
	writeJSON(w, http.StatusOK, health{Status: "ok"})
}

// checkResult responds to a health check: 200 with status "ok" if failed is empty,
// otherwise 503 with status "failed".
func (c *call) checkResult(failed string, more map[string]any) error {
	body, code := map[string]any{"status": "ok"}, http.StatusOK
	if failed != "" {
		body["status"], body["reason"] = "failed", failed
		code = http.StatusServiceUnavailable
	}
	maps.Copy(body, more)
	writeJSON(c.w, code, body)
	return nil
}

// alarmInfo describes an active alarm.
type alarmInfo struct {
	Node     string `json:"node"`
	Resource string `json:"resource"`
	Detail   string `json:"detail"`
}

// activeAlarms returns the reasons of this node's alarms by resource.
func (s *Server) activeAlarms() map[string][]byte {
	now, on := s.node.CurrentAlarms(), map[string][]byte{}
	for _, a := range []struct {
		resource string
		state    alarm.State
	}{{"memory", now.Memory}, {"replicas", now.Replicas}, {"disk", now.Disk}, {"disk", now.LowDisk}} {
		if a.state.On {
			on[a.resource] = []byte(a.state.Reason)
		}
	}
	return on
}

func describeAlarms(id string, alarms map[string][]byte) (list []alarmInfo) {
	for _, resource := range slices.Sorted(maps.Keys(alarms)) {
		list = append(list, alarmInfo{nodeName(id), resource, string(alarms[resource])})
	}
	return list
}

// checkAlarms is GET /api/health/checks/alarms. It fails if any node has an alarm,
// or if this node is not ready.
func checkAlarms(c *call) error {
	var on []alarmInfo
	answered := map[string]bool{}
	for _, n := range c.s.status.Nodes(c.r.Context()) {
		answered[n.Name], on = true, append(on, describeAlarms(n.Name, n.Alarms)...)
	}

	for _, n := range c.s.node.Nodes() {
		if n.Low && !answered[n.Name] {
			on = append(on, alarmInfo{nodeName(n.Name), "disk", "the node reports low disk space"})
		}
	}
	if len(on) == 0 {
		return checkReady(c)
	}
	return c.checkResult("There are alarms in effect in the cluster", map[string]any{"alarms": on})
}

// localAlarms is RabbitMQ's reason for a failed local-alarms check.
const localAlarms = "There are alarms in effect on the node"

// checkLocalAlarms is GET /api/health/checks/local-alarms. It also fails if the node is not ready.
func checkLocalAlarms(c *call) error {
	on := c.s.activeAlarms()
	delete(on, "replicas")
	if len(on) > 0 {
		return c.checkResult(localAlarms, map[string]any{"alarms": describeAlarms(c.s.id, on)})
	}
	return checkReady(c)
}

// checkInService is GET /api/health/checks/is-in-service and ready-to-serve-clients. Both fail
// if the node is not ready or is drained, which corresponds to RabbitMQ's maintenance mode.
func checkInService(c *call) error {
	drained := func(n kernel.ClusterNode) bool { return n.Name == c.s.id && n.Draining }
	if c.s.cfg.Ready() == nil && slices.ContainsFunc(c.s.node.Nodes(), drained) {
		return c.checkResult("this node is drained for maintenance", nil)
	}
	return checkReady(c)
}

// checkReady implements the checks that only test readiness, such as virtual-hosts.
func checkReady(c *call) error {
	if err := c.s.cfg.Ready(); err != nil {
		return c.checkResult(err.Error(), nil)
	}
	return c.checkResult("", nil)
}

// checkQuorumCritical fails if the loss of one more node would cost any Raft group its
// quorum, and names those groups. Only voters that are caught up count.
func checkQuorumCritical(c *call) error {
	var s kernel.ClusterStatus
	if c.s.cluster != nil {
		s = c.s.cluster.Status() // polls the members: operators stop a node based on this result
	}
	if len(s.Nodes) <= 1 {
		return c.checkResult("", map[string]any{"reason": "single node cluster"})
	}

	var critical []uint32
	var details []string
	for _, g := range s.Groups {
		if g.Serves() && !g.Survives() {
			critical = append(critical, g.Group)
			details = append(details, fmt.Sprintf("%s has %d of %d voters caught up", kernel.Location{Group: g.Group}, len(g.Voters)-len(g.Lagging), len(g.Voters)))
		}
	}
	if len(critical) == 0 {
		return c.checkResult("", nil)
	}
	return c.checkResult("The cluster would lose quorum if one more node was shut down: "+strings.Join(details, "; "), map[string]any{"data_groups": critical})
}

// checkPort is GET /api/health/checks/port-listener/{port}.
func checkPort(c *call) error {
	port, err := strconv.Atoi(c.args[0])
	if err != nil {
		return badRequest("Invalid port")
	}
	ports := []int{}
	for _, l := range c.s.listeners() {
		if int(l.Address.Port) == port {
			return c.checkResult("", map[string]any{"port": port})
		}
		ports = append(ports, int(l.Address.Port))
	}
	return c.checkResult("No active listener", map[string]any{"missing": port, "ports": ports})
}

// listenerNames maps RabbitMQ's protocol names to Trivium's listener names.
var listenerNames = map[string]string{
	"amqp091": "amqp", "amqp0.9.1": "amqp", "amqp0-9-1": "amqp", "mqtt3.1.1": "mqtt", "mqtt311": "mqtt", "http/management": "http", "management": "http",
}

// checkProtocol is GET /api/health/checks/protocol-listener/{protocol}.
func checkProtocol(c *call) error {
	name := c.args[0]
	if known, ok := listenerNames[name]; ok {
		name = known
	}
	protocols := []string{}
	for _, l := range c.s.listeners() {
		if l.Protocol == name {
			return c.checkResult("", map[string]any{"protocol": name})
		}
		protocols = append(protocols, l.Protocol)
	}
	return c.checkResult("No active listener", map[string]any{"missing": c.args[0], "protocols": protocols})
}

// alivenessQueue is the queue that the aliveness test uses, as in RabbitMQ.
const alivenessQueue = "aliveness-test"

// checkAliveness is GET /api/aliveness-test/{vhost}. It declares a queue, publishes a
// message and consumes it.
func checkAliveness(c *call) error {
	err := c.withConn(c.args[0], func(conn *broker.Conn) error {
		if _, err := conn.DeclareQueue(c.r.Context(), topology.QueueSpec{Name: alivenessQueue}); err != nil {
			return err
		}

		r, _, err := amqpmessage.FromJSON("", alivenessQueue, nil, []byte("test_message"), c.bareName())
		if err != nil {
			return err
		}

		out := make(publishResult, 1)
		p := conn.Publisher(out).Essential() // a full vhost is no failure of the node
		defer p.Close()

		if _, err := p.ToExchange("", alivenessQueue, r, kernel.PublishOptions{Mandatory: true}, 0); err != nil {
			return err
		}
		if err := out.wait(c); err != nil {
			return err
		}

		consumer, err := conn.Join(c.r.Context(), kernel.QueueAddress(c.args[0], alivenessQueue), kernel.ConsumerOptions{Pull: true, AutoSettle: true}, nil)
		if err != nil {
			return err
		}
		defer consumer.Leave()

		got := 0
		if err := consumer.Acquire(1, func(batch []kernel.Delivery, _ int64) { got = len(batch) }); err != nil {
			return err
		}
		if got == 0 {
			return fmt.Errorf("aliveness test in %q: the published message was not delivered", c.args[0])
		}
		return nil
	})
	if err != nil {
		return err
	}
	return c.checkResult("", nil)
}
