package problem

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
)

// ofSize compares the number of members with the number that the cluster was meant to have.
func (s *Service) ofSize(status *kernel.ClusterStatus) []Problem {
	return fewNodes(status, s.broker.Node.Seeds(), s.broker.IntendedSize())
}

// fewNodes warns of a cluster that has two members, or fewer than both its seeds and its replication factor ask for.
// intended replaces the number of seeds unless it is 0.
func fewNodes(status *kernel.ClusterStatus, seeds []string, intended int) []Problem {
	if standby := status.Standby; standby != nil { // it is neither a member nor a missing one
		seeds = slices.DeleteFunc(slices.Clone(seeds), func(seed string) bool { return seed == standby.Address })
	}

	members := len(status.Nodes)
	wanted := min(cmp.Or(intended, len(seeds)), status.ReplicationFactor)
	if members == 0 || (members >= wanted && members != 2) {
		return nil
	}

	p := Problem{
		Kind:     FewNodes,
		Severity: Warning,
		Title:    "The cluster has too few nodes",
		Advice:   "Add a third node.",
	}
	switch members {
	case 1:
		p.Message = "It has one member, whose disk holds the only replica of each message."
	case 2:
		p.Message = "It has two members, so the loss of either stops it."
	default:
		p.Message = fmt.Sprintf("It has %d members, so no message has more replicas than that.", members)
	}
	if members >= wanted {
		return []Problem{p}
	}

	p.Message += fmt.Sprintf(" It is meant to have at least %d.", wanted)
	missing := slices.DeleteFunc(slices.Clone(seeds), func(seed string) bool {
		return slices.ContainsFunc(status.Nodes, func(n kernel.ClusterNode) bool { return n.Address == seed })
	})
	if len(missing) > 0 {
		p.Message += fmt.Sprintf(" No member has these addresses of cluster.join: %s.", strings.Join(missing, ", "))
	}

	// A promoted standby has no seeds. It cannot use `cluster shrink 1`, which keeps only the node with the ID 1.
	if members == 1 && len(missing) == 0 {
		p.Advice = "Add nodes that have this node's address in cluster.join. " +
			"If one node is intended, run `trivium cluster set size 1`."
		return []Problem{p}
	}

	p.Advice = "Start the missing nodes. If they run, their logs say why they cannot join."
	if members != 2 {
		p.Advice += " If this size is intended, shorten cluster.join and restart the nodes, or see `trivium cluster shrink --help`."
	}
	return []Problem{p}
}

// advertiseSettings holds the setting for the advertised address of each Kafka listener.
var advertiseSettings = map[string]string{
	"kafka":          "kafka.advertise",
	"kafka/ssl":      "kafka.tls_advertise",
	"kafka/external": "kafka.external_advertise",
}

// sharedAddresses finds the Kafka addresses that several nodes advertise.
func sharedAddresses(status *kernel.ClusterStatus) (list []Problem) {
	for listener, setting := range advertiseSettings {
		nodesAt := map[string][]string{}
		for _, n := range status.Nodes {
			if address := strings.ToLower(n.Listeners[listener]); address != "" {
				nodesAt[address] = append(nodesAt[address], n.Name)
			}
		}

		for address, nodes := range nodesAt {
			if len(nodes) < 2 {
				continue
			}
			list = append(list, Problem{
				Kind:     SharedAddress,
				Severity: Warning,
				Name:     address,
				Title:    "Several nodes advertise the same Kafka address",
				Message: fmt.Sprintf(
					"The nodes %s advertise %s. Kafka clients cannot reach a particular node, so consumer groups can stall.",
					strings.Join(nodes, ", "),
					address,
				),
				Advice: fmt.Sprintf("Give each node its own address in %s, and restart it.", setting),
			})
		}
	}
	return list
}

// ofPacketLimit warns if this node's mqtt.max_packet admits messages that cannot be stored.
func (s *Service) ofPacketLimit(context.Context) []Problem {
	limit := s.broker.Settings().MaxMQTTPacket
	if limit <= kernel.MaxPayload {
		return nil
	}

	storable := humanize.IBytes(kernel.MaxPayload)
	return []Problem{{
		Kind:     PacketLimit,
		Severity: Warning,
		Node:     s.broker.Node.Identity.Node,
		Title:    "MQTT clients may send messages that cannot be stored",
		Message: fmt.Sprintf("mqtt.max_packet is %s, but a queue or persistent session stores a payload of at most %s. "+
			"A larger message for one of them is refused.", humanize.IBytes(uint64(limit)), storable),
		Advice: fmt.Sprintf("Lower mqtt.max_packet to %s, and let the publishers split larger payloads.", storable),
	}}
}

// ofAnonymousUser warns if this node's access.anonymous_user does not exist.
func (s *Service) ofAnonymousUser(context.Context) []Problem {
	user := s.broker.Settings().AnonymousUser
	if user == "" || s.broker.Ready() != nil { // the users of a node that is not ready may be out of date
		return nil
	}
	if _, exists := s.broker.Directory().User(user); exists {
		return nil
	}

	return []Problem{
		{
			Kind:     AnonymousUser,
			Severity: Warning,
			Node:     s.broker.Node.Identity.Node,
			Name:     user,
			Title:    "The anonymous user does not exist",
			Message: fmt.Sprintf(
				"There is no user '%s', which access.anonymous_user names, so clients without credentials are refused.",
				user,
			),
			Advice: "Correct the setting, or create the user and give it rules. " +
				"For the clients of a Mosquitto, see --anonymous-user in `trivium migrate mosquitto --help`.",
		},
	}
}
