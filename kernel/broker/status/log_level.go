package status

import (
	"cmp"
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/node/loglevel"
)

// LogLevels returns the log level of the named node, or of all nodes if node is empty. Unless level is
// empty, it first sets that level, which lasts until the node restarts or reloads its configuration.
// The results are sorted by node; missing names those that did not answer. This node always answers.
// Errors: CodeInvalid for the level, CodeNotFound for the node.
func (s *Service) LogLevels(
	ctx context.Context,
	node, level string,
) (levels []*statuspb.NodeLogLevel, missing []string, err error) {
	if level != "" {
		if _, err := loglevel.Parse(level); err != nil {
			return nil, nil, err
		}
	}
	missing = s.NodeNames()
	if node != "" {
		if !slices.Contains(missing, node) {
			return nil, nil, kernel.Errorf(kernel.CodeNotFound, "node", node, "no such node")
		}
		missing = []string{node}
	}

	req := &statuspb.LogLevelRequest{Node: node, Level: level}
	others := func(kernel.ProcessID) bool { return node != s.name }
	patient := waitFor(ctx, queryTimeout)
	responses, _ := askProcesses(patient, s, req, others, s.process.LogLevel, statuspb.ProcessClient.LogLevel)
	for _, r := range responses {
		if slices.Contains(missing, r.GetNode()) {
			levels = append(levels, r)
			missing = slices.DeleteFunc(missing, func(name string) bool { return name == r.Node })
		}
	}
	slices.SortFunc(levels, func(a, b *statuspb.NodeLogLevel) int { return cmp.Compare(a.Node, b.Node) })
	return levels, missing, nil
}

// LogLevel implements statuspb.ProcessServer.
func (s *processServer) LogLevel(_ context.Context, req *statuspb.LogLevelRequest) (*statuspb.NodeLogLevel, error) {
	if req.Level != "" && (req.Node == "" || req.Node == s.s.name) {
		if err := loglevel.Set(s.s.cfg.Logger, req.Level); err != nil {
			return nil, err
		}
	}
	return &statuspb.NodeLogLevel{Node: s.s.name, Level: loglevel.Get()}, nil
}
