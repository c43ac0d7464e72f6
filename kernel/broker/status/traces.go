package status

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/packettrace"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
)

// StartTrace starts a packet trace on all nodes and returns its ID. missing names the nodes that do
// not take part. The errors are those of packettrace.Tracer.Start at this node.
func (s *Service) StartTrace(
	ctx context.Context,
	owner string,
	f packettrace.Filter,
	d time.Duration,
) (id string, missing []string, err error) {
	id = rand.Text()
	if err := s.cfg.Tracer.Start(id, owner, f, d); err != nil {
		return "", nil, err
	}
	req := &statuspb.StartTraceRequest{
		Id:       id,
		Owner:    []byte(owner),
		Tenant:   []byte(f.Tenant),
		User:     []byte(f.User),
		ClientId: []byte(f.ClientID),
		Duration: int64(d),
	}
	_, missing = askProcesses(waitFor(ctx, queryTimeout), s, req, nil, s.process.StartTrace, statuspb.ProcessClient.StartTrace)
	return id, missing, nil
}

// ReadTrace returns the packets of a trace from the nodes that have it. With req.Stop it stops the trace instead, and
// the parts have no packets. missing names the nodes that did not answer. Errors: CodeNotFound.
func (s *Service) ReadTrace(
	ctx context.Context,
	req *statuspb.ReadTraceRequest,
) (parts []*statuspb.TracePart, missing []string, err error) {
	responses, missing := askProcesses(ctx, s, req, nil, s.process.ReadTrace, statuspb.ProcessClient.ReadTrace)
	for _, r := range responses {
		if r.Found {
			parts = append(parts, r)
		}
	}
	if len(parts) == 0 {
		return nil, nil, kernel.Errorf(kernel.CodeNotFound, "trace", req.Id, "no such trace")
	}
	return parts, missing, nil
}

// StartTrace implements statuspb.ProcessServer.
func (s *processServer) StartTrace(_ context.Context, req *statuspb.StartTraceRequest) (*kernelpb.Empty, error) {
	f := packettrace.Filter{Tenant: string(req.Tenant), User: string(req.User), ClientID: string(req.ClientId)}
	return &kernelpb.Empty{}, s.s.cfg.Tracer.Start(req.Id, string(req.Owner), f, time.Duration(req.Duration))
}

// ReadTrace implements statuspb.ProcessServer.
func (s *processServer) ReadTrace(_ context.Context, req *statuspb.ReadTraceRequest) (*statuspb.TracePart, error) {
	tracer := s.s.cfg.Tracer
	if req.Stop {
		return &statuspb.TracePart{Node: s.s.name, Found: tracer.Stop(req.Id, string(req.Owner))}, nil
	}
	batch, found := tracer.Read(req.Id, string(req.Owner), req.From[s.s.name])
	part := &statuspb.TracePart{Node: s.s.name, Found: found, Next: batch.Next, Skipped: batch.Skipped, Ended: batch.Ended}
	for _, p := range batch.Packets {
		part.Packets = append(part.Packets, &statuspb.TracedPacket{
			Time:      p.Time,
			Protocol:  string(p.Protocol),
			Tenant:    []byte(p.Tenant),
			User:      []byte(p.User),
			ClientId:  []byte(p.ID),
			Remote:    p.Remote,
			Direction: string(p.Direction),
			Name:      p.Name,
			Size:      int64(p.Size),
			Fields:    p.Fields,
			Content:   p.Content,
		})
	}
	return part, nil
}
