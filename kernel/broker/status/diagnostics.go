package status

import (
	"context"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

// diagnosticsTimeout is how long a node may take for its files, beyond the CPU profile.
const diagnosticsTimeout = 15 * time.Second

// Diagnose returns a node's files for a debug bundle, by name. It profiles the CPU for the given
// time, unless that is 0. The files hold no secrets and no message content.
type Diagnose func(ctx context.Context, cpu time.Duration) map[string][]byte

// NodeNames returns the sorted node.id settings of the cluster's members, as this node knows them.
func (s *Service) NodeNames() []string {
	names := []string{s.name}
	for _, m := range s.cfg.Node.Members() {
		names = append(names, m.Node)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Diagnostics runs Config.Diagnose at the named node. Errors: CodeNotFound, CodeUnavailable.
func (s *Service) Diagnostics(ctx context.Context, node string, cpu time.Duration) (map[string][]byte, error) {
	if !slices.Contains(s.NodeNames(), node) {
		return nil, kernel.Errorf(kernel.CodeNotFound, "node", node, "no such node")
	}

	req := &statuspb.DiagnosticsRequest{Cpu: int64(cpu)}
	if node == s.name {
		resp, err := s.process.Diagnostics(ctx, req)
		return resp.GetFiles(), err
	}

	var loc kernel.Location
	s.cfg.View.State().Processes(func(id kernel.ProcessID, raftID string) {
		if s.cfg.Node.NodeName(raftID) == node {
			loc.Process = max(loc.Process, id)
		}
	})
	if !loc.IsProcess() {
		return nil, kernel.Errorf(kernel.CodeUnavailable, "node", node, "node %s is down", node)
	}

	resp, err := call(waitFor(ctx, cpu+diagnosticsTimeout), s, loc, req,
		statuspb.NewProcessClient(s.cfg.Router.At(loc)).Diagnostics)
	if err != nil {
		return nil, kernel.Errorf(kernel.CodeUnavailable, "node", node, "node %s did not answer: %v", node, err)
	}
	return resp.Files, nil
}

// Diagnostics implements statuspb.ProcessServer.
func (s *processServer) Diagnostics(ctx context.Context, req *statuspb.DiagnosticsRequest) (*statuspb.DiagnosticFiles, error) {
	resp := &statuspb.DiagnosticFiles{}
	if s.s.cfg.Diagnose != nil {
		resp.Files = s.s.cfg.Diagnose(ctx, time.Duration(req.Cpu))
	}
	return resp, nil
}
