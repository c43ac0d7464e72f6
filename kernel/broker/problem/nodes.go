package problem

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

// certificateNotice is how long before its expiry a certificate is a problem.
const certificateNotice = 14 * 24 * time.Hour

// ofNodes returns the problems that follow from the nodes' figures and from the cluster's status.
func (s *Service) ofNodes(ctx context.Context) (list []Problem) {
	if err := s.cfg.Ready(); err != nil {
		list = append(list, Problem{
			Kind: NotReady, Severity: Error, Node: s.cfg.Node.Identity.Node,
			Message: fmt.Sprintf("Node %s cannot serve clients: %v.", s.cfg.Node.Identity.Node, err),
			Summary: "This node cannot serve clients.",
			Advice:  "Start the missing nodes, or check the network between the nodes.",
		})
	}

	var cluster kernel.ClusterStatus
	if s.cfg.Node.Cluster != nil {
		cluster = s.cfg.Node.Cluster.Status()
	}
	severalHosts := len(cluster.Nodes) > 1 && slices.ContainsFunc(cluster.Nodes, func(n kernel.ClusterNode) bool { return !isLoopback(n.Address) })

	nodes := s.cfg.Status.Nodes(ctx)
	for _, n := range nodes {
		list = slices.Concat(list, alarms(n), certificates(n, kernel.Now()), loopbackAddresses(n, severalHosts))
	}
	return slices.Concat(list, missingNodes(&cluster, nodes), missingReplicas(&cluster), wrongClocks(&cluster), discards(nodes))
}

// alarmAdvice holds what to do about each alarm.
var alarmAdvice = map[string]string{
	"disk":     "Free or add disk space, or purge or delete queues and topics.",
	"memory":   "Let consumers catch up, close idle connections, or raise memory.limit.",
	"replicas": "Free or add disk space on the nodes that lack it, and start those that are down.",
}

func alarms(n *statuspb.NodeFigures) (list []Problem) {
	for resource, reason := range n.Alarms {
		list = append(list, Problem{
			Kind: Alarm, Severity: Error, Node: n.Name, Name: resource,
			Message: fmt.Sprintf("Node %s has a %s alarm, which can block publishers: %s.", n.Name, resource, reason),
			Summary: fmt.Sprintf("A node has a %s alarm, which can block publishers.", resource),
			Advice:  alarmAdvice[resource],
		})
	}
	return list
}

func certificates(n *statuspb.NodeFigures, now time.Time) (list []Problem) {
	for _, c := range n.Certificates {
		expires := time.Unix(c.Expires, 0)
		severity, verb := Warning, "expires"
		switch {
		case expires.After(now.Add(certificateNotice)):
			continue
		case expires.Before(now):
			severity, verb = Error, "expired"
		}

		list = append(list, Problem{
			Kind: Certificate, Severity: severity, Node: n.Name, Name: string(c.File),
			Message: fmt.Sprintf("A certificate in %s of node %s %s on %s UTC.", c.File, n.Name, verb, expires.UTC().Format(time.DateTime)),
			Advice:  "Replace the file. The node loads it without a restart.",
		})
	}
	return list
}

// loopbackAddresses finds the listeners that send clients on other hosts to a loopback address. There are
// such clients if the listener accepts them, or if the cluster has several hosts.
func loopbackAddresses(n *statuspb.NodeFigures, severalHosts bool) (list []Problem) {
	for _, l := range n.Listeners {
		local := net.ParseIP(l.Address.GetHost()).IsLoopback()
		if !isLoopback(l.Advertised) || (local && !severalHosts) {
			continue
		}

		list = append(list, Problem{
			Kind: Loopback, Severity: Warning, Node: n.Name, Name: l.Protocol,
			Message: fmt.Sprintf("Node %s advertises %s for its listener %s. Clients on other hosts are sent to themselves, unless they forward that port.", n.Name, l.Advertised, l.Protocol),
			Advice:  "Listen on an address that the clients can reach, and set kafka.advertise or kafka.tls_advertise to it.",
		})
	}
	return list
}

// isLoopback reports whether a HOST:PORT names the loopback interface.
func isLoopback(address string) bool {
	host, _, _ := net.SplitHostPort(address) // an invalid address has no host
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}

// missingNodes finds the members that the cluster cannot reach, or whose figures are missing from the list.
func missingNodes(cluster *kernel.ClusterStatus, answered []*statuspb.NodeFigures) (list []Problem) {
	for _, n := range cluster.Nodes {
		p := Problem{Kind: MissingNode, Severity: Error, Node: n.Name}
		switch {
		case n.State == kernel.NodeRefused:
			p.Message = fmt.Sprintf("The cluster refuses node %s, because its data directory was rolled back.", n.Name)
			p.Advice = "Empty its data directory and let it join again."
		case n.State == kernel.NodeUnreachable:
			p.Message = fmt.Sprintf("Node %s at %s is unreachable.", n.Name, n.Address)
			p.Advice = "Start it, or check the network. If it is lost for good, run: " + kernel.Command("", []string{"cluster", "remove"}, n.Name)
		case !slices.ContainsFunc(answered, func(f *statuspb.NodeFigures) bool { return f.Name == n.Name }):
			p.Message = fmt.Sprintf("Node %s at %s does not answer, so its problems are missing from this list.", n.Name, n.Address)
			p.Advice = "Wait if it is starting. Otherwise see its log."
		default:
			continue
		}
		list = append(list, p)
	}
	return list
}

// missingReplicas finds the Raft groups without a quorum, and the nodes whose replicas do not count
// towards one.
func missingReplicas(cluster *kernel.ClusterStatus) (list []Problem) {
	lagging := map[string][]string{} // groups by node
	for _, g := range cluster.Groups {
		if !g.Serves() {
			continue
		}

		name := kernel.Location{Group: g.Group}.String()
		for _, node := range g.Lagging {
			lagging[node] = append(lagging[node], name)
		}
		if !g.Quorum {
			list = append(list, Problem{
				Kind: NoQuorum, Severity: Error, Name: name,
				Message: fmt.Sprintf("There is no quorum in %s, whose voters are the nodes %s. Its clients wait.", name, strings.Join(g.Voters, ", ")),
				Summary: "A part of the cluster has no quorum. Its clients wait.",
				Advice:  "Start a majority of its nodes. If they are lost for good, see `trivium cluster recover --help`.",
			})
		}
	}

	for node, groups := range lagging {
		list = append(list, Problem{
			Kind: MissingReplica, Severity: Warning, Node: node,
			Message: fmt.Sprintf("The replicas of node %s are down or behind in %s.", node, strings.Join(groups, ", ")),
			Advice:  "Stop no other node until they have caught up. `trivium cluster status` shows their progress.",
		})
	}
	return list
}

// wrongClocks finds the nodes whose system clocks disagree with the cluster's time. That is an error only
// if no majority agrees, because a node with a wrong clock uses the time of the others.
func wrongClocks(cluster *kernel.ClusterStatus) (list []Problem) {
	for _, text := range cluster.ClockProblems() {
		cause, _, _ := strings.Cut(text, ";") // the rest is advice
		p := Problem{Kind: Clock, Severity: Warning, Message: strings.ToUpper(cause[:1]) + cause[1:] + ".", Advice: "Synchronize the nodes' clocks with NTP."}
		if cluster.ClocksDisagree {
			p.Severity = Error
			p.Summary = "The nodes' clocks disagree, so expiry and retention wait."
		}
		list = append(list, p)
	}
	return list
}
