package cluster

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

func passed() *api.HealthCheck { return &api.HealthCheck{Status: api.CheckOK} }

func failed(reason string) *api.HealthCheck {
	return &api.HealthCheck{Status: api.CheckFailed, Reason: reason}
}

// checkLive succeeds while the process is responsive.
func checkLive(*request.Caller, *api.NoParameters) (*api.HealthCheck, error) { return passed(), nil }

// readiness returns a passed check if the node can serve clients, and otherwise a failed check with the reason.
func readiness(s *request.Backend) *api.HealthCheck {
	if err := s.Config.Ready(); err != nil {
		return failed(err.Error())
	}
	return passed()
}

func describeAlarms(id string, alarms map[string][]byte) (list []api.Alarm) {
	for _, resource := range slices.Sorted(maps.Keys(alarms)) {
		list = append(list, api.Alarm{Node: request.NodeName(id), Resource: resource, Detail: string(alarms[resource])})
	}
	return list
}

// checkAlarms fails if any node has an alarm,
// or if this node is not ready.
func checkAlarms(c *request.Caller, _ *api.NoParameters) (*api.HealthCheck, error) {
	var on []api.Alarm
	answered := map[string]bool{}
	for _, n := range c.Status.Nodes(c.Ctx) {
		answered[n.Name], on = true, append(on, describeAlarms(n.Name, n.Alarms)...)
	}

	for _, n := range c.Node.Nodes() {
		if n.Low && !answered[n.Name] {
			on = append(on, api.Alarm{Node: request.NodeName(n.Name), Resource: "disk", Detail: "the node reports low disk space"})
		}
	}
	if len(on) == 0 {
		return readiness(c.Backend), nil
	}
	return &api.HealthCheck{Status: api.CheckFailed, Reason: "There are alarms in effect in the cluster", Alarms: on}, nil
}

// localAlarms is RabbitMQ's reason for a failed local-alarms check.
const localAlarms = "There are alarms in effect on the node"

// checkLocalAlarms fails if this node has a memory or disk alarm, or is not ready.
func checkLocalAlarms(c *request.Caller, _ *api.NoParameters) (*api.HealthCheck, error) {
	on := c.ActiveAlarms()
	delete(on, "replicas")
	if len(on) > 0 {
		return &api.HealthCheck{Status: api.CheckFailed, Reason: localAlarms, Alarms: describeAlarms(c.NodeID, on)}, nil
	}
	return readiness(c.Backend), nil
}

// checkInService fails if the node is not ready or is drained, which corresponds to RabbitMQ's maintenance mode.
func checkInService(c *request.Caller, _ *api.NoParameters) (*api.HealthCheck, error) {
	drained := func(n kernel.ClusterNode) bool { return n.Name == c.NodeID && n.Draining }
	if c.Config.Ready() == nil && slices.ContainsFunc(c.Node.Nodes(), drained) {
		return failed("this node is drained for maintenance"), nil
	}
	return readiness(c.Backend), nil
}

// checkReady implements the checks that only test readiness, such as virtual-hosts.
func checkReady(c *request.Caller, _ *api.NoParameters) (*api.HealthCheck, error) {
	return readiness(c.Backend), nil
}

// checkQuorumCritical fails if the loss of one more node would cost any Raft group its
// quorum, and names those groups. Only voters that are caught up count.
func checkQuorumCritical(c *request.Caller, _ *api.NoParameters) (*api.HealthCheck, error) {
	var s kernel.ClusterStatus
	if c.Cluster != nil {
		s = c.Cluster.Status() // polls the members: operators stop a node based on this result
	}
	if len(s.Nodes) <= 1 {
		return &api.HealthCheck{Status: api.CheckOK, Reason: "single node cluster"}, nil
	}

	var critical []uint32
	var details []string
	for _, g := range s.Groups {
		if g.Serves() && !g.Survives() {
			critical = append(critical, g.Group)
			details = append(details, fmt.Sprintf("%s has %d of %d voters caught up",
				kernel.Location{Group: g.Group}, len(g.Voters)-len(g.Lagging), len(g.Voters)))
		}
	}
	if len(critical) == 0 {
		return passed(), nil
	}
	reason := "The cluster would lose quorum if one more node was shut down: " + strings.Join(details, "; ")
	return &api.HealthCheck{Status: api.CheckFailed, Reason: reason, DataGroups: critical}, nil
}

func checkPort(c *request.Caller, req *api.PortPath) (*api.HealthCheck, error) {
	port, err := strconv.Atoi(req.Port)
	if err != nil {
		return nil, rest.BadRequest("Invalid port")
	}
	ports := []int{}
	for _, l := range c.Listeners() {
		if int(l.Address.Port) == port {
			return &api.HealthCheck{Status: api.CheckOK, Port: port}, nil
		}
		ports = append(ports, int(l.Address.Port))
	}
	return &api.HealthCheck{Status: api.CheckFailed, Reason: "No active listener", Missing: port, Ports: ports}, nil
}

// listenerNames maps RabbitMQ's protocol names to Trivium's listener names.
var listenerNames = map[string]string{
	"amqp091":         "amqp",
	"amqp0.9.1":       "amqp",
	"amqp0-9-1":       "amqp",
	"mqtt3.1.1":       "mqtt",
	"mqtt311":         "mqtt",
	"stomp1.0":        "stomp",
	"stomp1.1":        "stomp",
	"stomp1.2":        "stomp",
	"stomps":          "stomp/ssl",
	"web-stomp":       "http/web-stomp",
	"web_stomp":       "http/web-stomp",
	"web-stomp/ssl":   "https/web-stomp",
	"web-stomp/tls":   "https/web-stomp",
	"http/management": "http",
	"management":      "http",
}

func checkProtocol(c *request.Caller, req *api.ProtocolPath) (*api.HealthCheck, error) {
	name := req.Protocol
	if known, ok := listenerNames[name]; ok {
		name = known
	}
	protocols := []string{}
	for _, l := range c.Listeners() {
		if l.Protocol == name {
			return &api.HealthCheck{Status: api.CheckOK, Protocol: name}, nil
		}
		protocols = append(protocols, l.Protocol)
	}
	return &api.HealthCheck{
		Status:    api.CheckFailed,
		Reason:    "No active listener",
		Missing:   req.Protocol,
		Protocols: protocols,
	}, nil
}

// checkAliveness fails if the user may not enter the tenant, or if the node would not take a publish. As in RabbitMQ 4.2, it
// creates and publishes nothing, so that a monitor needs no right to write.
func checkAliveness(c *request.Caller, req *api.TenantPath) (*api.HealthCheck, error) {
	if err := c.WithConn(req.VHost, func(*broker.Conn) error { return nil }); err != nil {
		return nil, err
	}

	if alarms := c.Node.CurrentAlarms(); alarms.Any() {
		return failed("publishing is blocked, because the cluster is low on " + alarms.Resources()), nil
	}
	return readiness(c.Backend), nil
}
