package kafka

import (
	"math"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// InitProducerId, versions 0-5.
//
// v2: flexible
// v3: the producer sends its current ID and epoch to have the epoch bumped (KIP-360)
// v4, v5: more error codes (KIP-588, KIP-890)
//
// A transactional ID is refused with the same code as in FindCoordinator. librdkafka
// would retry UNSUPPORTED_VERSION.

func (c *conn) handleInitProducerID(req *kmsg.InitProducerIDRequest, resp *kmsg.InitProducerIDResponse) {
	resp.ProducerID, resp.ProducerEpoch = -1, -1
	if req.TransactionalID != nil {
		resp.ErrorCode = kerr.TransactionalIDAuthorizationFailed.Code
		return
	}
	// Bumping the epoch needs no coordination: an ID belongs to a single producer, and
	// a partition accepts a higher epoch whose sequence starts at 0.
	if req.ProducerID >= 0 && req.ProducerEpoch >= 0 && req.ProducerEpoch < math.MaxInt16-1 {
		resp.ProducerID, resp.ProducerEpoch = req.ProducerID, req.ProducerEpoch+1
		return
	}
	resp.ErrorCode = groupCode(c.awaitLease())
	if resp.ErrorCode != 0 {
		return
	}
	id, err := c.client.NewProducerID(c.ctx)
	if err != nil {
		resp.ErrorCode = groupCode(err)
		return
	}
	resp.ProducerID, resp.ProducerEpoch = id, 0
}
