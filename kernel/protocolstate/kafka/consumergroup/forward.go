package consumergroup

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup/consumergrouppb"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// Handler answers a client's encoded request on the coordinator. It owns request.
type Handler func(ctx context.Context, id kernel.Identity, clientHost string, request []byte) (response []byte, err error)

// SetHandler sets the handler for requests that other nodes forward to this one.
func (s *Service) SetHandler(h Handler) { s.handler.Store(&h) }

// Forward passes a client's request to the node that coordinates the tenant's groups. The error
// is rpc.ErrNotLeader if no other node is known to do so. After CodeUnknown the request may have
// had an effect.
func (s *Service) Forward(ctx context.Context, id kernel.Identity, clientHost string, request []byte) ([]byte, error) {
	_, home, err := s.home(id.Tenant)
	if err != nil {
		return nil, err
	}
	if node, local, _ := s.cfg.Router.Locate(home); local || node == "" {
		return nil, rpc.ErrNotLeader
	}
	return s.Ask(ctx, id, clientHost, request)
}

// Ask passes a client's request to the coordinator of the tenant's groups. Unlike Forward, it also reaches a
// coordinator on this node.
func (s *Service) Ask(ctx context.Context, id kernel.Identity, clientHost string, request []byte) ([]byte, error) {
	_, home, err := s.home(id.Tenant)
	if err != nil {
		return nil, err
	}

	resp, err := pb.NewConsumerGroupsClient(s.cfg.Router.At(home)).Forward(ctx, &pb.ForwardRequest{
		Tenant:     []byte(id.Tenant),
		User:       []byte(access.Subject(id)),
		Anonymous:  id.Anonymous,
		ClientHost: clientHost,
		Request:    request,
	}, rpc.Once)
	return resp.GetResponse(), err
}

// Forward implements pb.ConsumerGroupsServer.
func (st *state) Forward(ctx context.Context, req *pb.ForwardRequest) (*pb.ForwardResponse, error) {
	handle := st.service.handler.Load()
	if handle == nil {
		return nil, kernel.NewError(kernel.CodePrecondition, "the group coordinator has no Kafka listener")
	}
	id := access.ParseSubject(string(req.User), string(req.Tenant))
	id.Anonymous = req.Anonymous
	response, err := (*handle)(ctx, id, req.ClientHost, req.Request)
	return &pb.ForwardResponse{Response: response}, err
}
