package status

import (
	"cmp"
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

// ClientEvents returns the newest selected events of all nodes, newest first.
func (s *Service) ClientEvents(
	ctx context.Context,
	req *statuspb.ClientEventsRequest,
) (events []*statuspb.ClientEvent, missing []string) {
	responses, missing := askProcesses(ctx, s, req, nil, s.process.ClientEvents, statuspb.ProcessClient.ClientEvents)
	for _, r := range responses {
		events = append(events, r.Events...)
	}
	slices.SortStableFunc(events, func(a, b *statuspb.ClientEvent) int { return cmp.Compare(b.Time, a.Time) })
	return events[:min(len(events), int(req.Limit))], missing
}

// ClientEvents implements statuspb.ProcessServer.
func (s *processServer) ClientEvents(_ context.Context, req *statuspb.ClientEventsRequest) (*statuspb.ClientEventList, error) {
	q := clientevent.Query{
		Tenant:   string(req.Tenant),
		User:     string(req.User),
		ClientID: string(req.ClientId),
		Host:     string(req.Host),
		Text:     string(req.Text),
		Limit:    int(req.Limit),
	}
	out := &statuspb.ClientEventList{}
	for _, e := range s.s.cfg.Events.Find(q) {
		out.Events = append(out.Events, &statuspb.ClientEvent{
			Time:     e.Time,
			Node:     s.s.name,
			Protocol: string(e.Protocol),
			Tenant:   []byte(e.Tenant),
			User:     []byte(e.User),
			ClientId: []byte(e.ID),
			Remote:   &statuspb.Address{Host: e.Host, Port: int32(e.Port)},
			Kind:     string(e.Kind),
			Reason:   []byte(e.Reason),
			Count:    int32(e.Count),
		})
	}
	return out, nil
}
