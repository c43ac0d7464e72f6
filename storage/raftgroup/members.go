package raftgroup

import (
	"context"
	"slices"

	"github.com/hashicorp/raft"
)

// Servers returns the members other than standbys, as of the newest configuration in the log.
func (g *Group) Servers() []Server {
	return convertServers(g.raft.Load().GetConfiguration().Configuration().Servers)
}

// Configuration is like Servers, and also reports whether that configuration is committed.
func (g *Group) Configuration() (servers []Server, committed bool) {
	newest := g.raft.Load().GetConfiguration().Configuration().Servers
	applied := g.fsm.servers.Load()
	return convertServers(newest), applied != nil && slices.Equal(newest, *applied)
}

func convertServers(servers []raft.Server) []Server {
	out := make([]Server, len(servers))
	for i, s := range servers {
		out[i] = Server{ID: string(s.ID), Address: string(s.Address), Learner: s.Suffrage != raft.Voter}
	}
	return withoutStandbys(out)
}

// voters returns the other voters.
func (g *Group) voters() []Server {
	return slices.DeleteFunc(g.Servers(), func(s Server) bool { return s.Learner || s.ID == g.cfg.NodeID })
}

// Alone reports whether this node is the only member in the newest configuration, apart from standbys. No other node can
// then lead. See also OnlyCopy.
func (g *Group) Alone() bool {
	servers := g.Servers()
	return len(servers) == 1 && servers[0].ID == g.cfg.NodeID
}

// Sole reports whether an encoded configuration has nodeID as its only member.
func Sole(configuration []byte, nodeID string) (sole bool) {
	defer func() {
		if recover() != nil { // DecodeConfiguration panics on invalid input
			sole = false
		}
	}()
	servers := raft.DecodeConfiguration(configuration).Servers
	return len(servers) == 1 && string(servers[0].ID) == nodeID
}

// AddServer adds a member, moves it to another address, or promotes a learner.
// A new voter should be added as a learner and promoted once it has caught up.
func (g *Group) AddServer(ctx context.Context, s Server) error {
	return g.call(ctx, func(r *raft.Raft) raft.Future {
		if s.Learner {
			return r.AddNonvoter(raft.ServerID(s.ID), raft.ServerAddress(s.Address), 0, 0)
		}
		return r.AddVoter(raft.ServerID(s.ID), raft.ServerAddress(s.Address), 0, 0)
	})
}

// DemoteServer makes a voter a learner.
func (g *Group) DemoteServer(ctx context.Context, id string) error {
	return g.call(ctx, func(r *raft.Raft) raft.Future { return r.DemoteVoter(raft.ServerID(id), 0, 0) })
}

// RemoveServer removes a member. Before the node returns with an empty log and the same ID,
// it must call Retire.
func (g *Group) RemoveServer(ctx context.Context, id string) error {
	return g.call(ctx, func(r *raft.Raft) raft.Future { return r.RemoveServer(raft.ServerID(id), 0, 0) })
}
