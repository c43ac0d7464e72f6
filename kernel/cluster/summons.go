package cluster

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/metasvc/transport"
)

// A node with an empty directory and nobody to ask cannot tell a first start from a lost disk.
// The members of its cluster can: they go on calling for it where it was.

// summonsTime is how long it listens for that. Members call every meetEvery, leaders more often.
const summonsTime = 3 * meetEvery / 2

// summoned takes note if a hello is meant for a node with the id of this one, in a cluster that
// this one does not belong to.
func (n *Node) summoned(h transport.Hello) {
	self := n.Self()
	if h.From.Cluster == "" || h.From.Cluster == self.Cluster || h.To != self.Node && !strings.HasPrefix(h.To, self.Node+"-") {
		return
	}
	if self.Cluster == "" {
		select {
		case n.summons <- peer{Node: h.From.Node, Raft: h.From.Raft, Address: h.From.Address}:
		default:
		}
		return
	}
	if n.mayComplain(self.Raft) {
		n.log.Error().Str("peer", h.From.Node).Str("address", h.From.Address).Str("cluster", h.From.Cluster).
			Msg("a node of another cluster takes this one for a member, as after a start with an empty directory: stop one of the two, and find out which data is right")
	}
}

// summoners returns the addresses of members that have called for this node, now or at an earlier
// start; ErrFounds if none does. They are remembered, as they call no more once the node is removed.
func (n *Node) summoners(ctx context.Context) (addresses []string, err error) {
	if len(n.book.list()) == 0 {
		select {
		case p := <-n.summons:
			n.log.Warn().Str("peer", p.Node).Str("address", p.Address).Msg("a cluster has a member of this number at this address: the node founds none, and asks to be let in")
			err = n.book.set("", []peer{p})
		case <-time.After(summonsTime):
			err = ErrFounds
		case <-ctx.Done():
			err = fmt.Errorf("cluster: join: %w", ctx.Err())
		}
	}
	for _, p := range n.book.list() {
		addresses = append(addresses, p.Address)
	}
	return addresses, err
}
