package kafka

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// DescribeCluster, versions 0-2.
//
// v1: endpoint type; clients cannot reach controllers (KIP-919)
// v2: fenced brokers, which are the nodes that are down (KIP-1073)

func (c *conn) handleDescribeCluster(req *kmsg.DescribeClusterRequest, resp *kmsg.DescribeClusterResponse) {
	resp.EndpointType = req.EndpointType
	if req.EndpointType != 1 {
		text := "only brokers can be described"
		resp.ErrorCode, resp.ErrorMessage = kerr.UnsupportedEndpointType.Code, &text
		return
	}

	resp.ClusterID, resp.ControllerID = c.srv.cfg.ClusterID, c.clusterView().controller()
	for _, one := range c.knownBrokers() {
		if one.down && !req.IncludeFencedBrokers {
			continue
		}
		b := kmsg.NewDescribeClusterResponseBroker()
		b.NodeID = one.id
		b.Host = one.host
		b.Port = one.port
		b.Rack = one.nullableRack()
		b.IsFenced = one.down
		resp.Brokers = append(resp.Brokers, b)
	}

	if req.IncludeClusterAuthorizedOperations {
		resp.ClusterAuthorizedOperations = c.clusterOperations()
	}
}
