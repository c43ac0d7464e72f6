package status

import (
	"context"

	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
)

// FutileAttempts returns the series of repeated attempts that complete nothing, from the attempts.Log of each node that
// answers. Several nodes may report a series with the same key.
func (s *Service) FutileAttempts(ctx context.Context) (list []*statuspb.Attempts) {
	responses, _ := askProcesses(ctx, s, &kernelpb.Empty{}, nil, s.process.FutileAttempts, statuspb.ProcessClient.FutileAttempts)
	for _, r := range responses {
		list = append(list, r.Series...)
	}
	return list
}

// FutileAttempts implements statuspb.ProcessServer.
func (s *processServer) FutileAttempts(context.Context, *kernelpb.Empty) (*statuspb.AttemptsList, error) {
	out := &statuspb.AttemptsList{}
	for _, e := range s.s.cfg.Events.Attempts.Futile() {
		out.Series = append(out.Series, &statuspb.Attempts{
			Kind:      string(e.Kind),
			Tenant:    []byte(e.Tenant),
			Name:      []byte(e.Name),
			Count:     e.Count,
			First:     e.First.UnixMilli(),
			Last:      e.Last.UnixMilli(),
			Pause:     e.Pause.Milliseconds(),
			Position:  e.Position,
			Topic:     e.Topic[:],
			Partition: e.Partition,
			Offset:    e.Offset,
			Detail:    []byte(e.Detail),
		})
	}
	return out, nil
}
