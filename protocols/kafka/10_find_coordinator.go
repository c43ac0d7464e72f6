package kafka

import (
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// FindCoordinator, versions 0-6.
//
// v1: key type: 0 consumer group, 1 transactional ID, 2 share group
// v4: several keys (KIP-699)
// v5, v6: more error codes, share groups (KIP-890, KIP-932)
//
// The leader of the tenant's home group coordinates its consumer groups, share groups and
// transactions. Other key types get INVALID_REQUEST; only Kafka brokers look for a share
// coordinator.

// Coordinator key types.
const (
	groupCoordinator       = 0
	transactionCoordinator = 1
	shareCoordinator       = 2
)

const (
	// coordinatorPoll is the interval at which a waiting request looks for the coordinator.
	coordinatorPoll = 100 * time.Millisecond
	// coordinatorOutage is how long a connection skips the wait for a coordinator after such a wait has timed out.
	// Waiting again would also delay the connection's requests to other data groups.
	coordinatorOutage = 30 * time.Second
)

func (c *conn) handleFindCoordinator(req *kmsg.FindCoordinatorRequest, resp *kmsg.FindCoordinatorResponse) {
	// All keys have the same coordinator. Locating it may wait for an election, so that happens at most once,
	// and only for a key that is authorized.
	locate := sync.OnceValues(c.awaitCoordinator)
	find := func(key string) kmsg.FindCoordinatorResponseCoordinator {
		one := kmsg.NewFindCoordinatorResponseCoordinator()
		one.Key = key
		one.NodeID = -1
		one.Port = -1
		one.ErrorCode, one.ErrorMessage = checkCoordinatorType(req.CoordinatorType)

		switch req.CoordinatorType {
		case groupCoordinator:
			one.ErrorCode = c.authorize(kernel.OpDescribe, topology.KindGroup, kafkaname.ToGroup(key))
		case transactionCoordinator:
			one.ErrorCode = c.authorize(kernel.OpDescribe, topology.KindTransaction, key)
		}

		if one.ErrorCode != 0 {
			return one
		}
		to, known := locate()
		if !known {
			one.ErrorCode = kerr.CoordinatorNotAvailable.Code
			return one
		}

		one.NodeID = to.id
		one.Host = to.host
		one.Port = to.port
		return one
	}

	// Version 4 has replaced the single key with a list (KIP-699).
	if req.Version < 4 {
		one := find(req.CoordinatorKey)
		resp.ErrorCode, resp.ErrorMessage = one.ErrorCode, one.ErrorMessage
		resp.NodeID = one.NodeID
		resp.Host = one.Host
		resp.Port = one.Port
		return
	}

	for _, key := range req.CoordinatorKeys {
		resp.Coordinators = append(resp.Coordinators, find(key))
	}
}

// awaitCoordinator returns the coordinator, and waits up to leaderWaitTimeout for its election. The server must wait
// because not all clients retry: in send_offsets_to_transaction, librdkafka asks three times within 200 ms and then
// blocks forever.
func (c *conn) awaitCoordinator() (advertisedBroker, bool) {
	start := time.Now()
	for {
		to, known := brokerByNode(c.brokers(), c.coordinatorNode())
		if known || time.Since(c.coordinatorMissed) < coordinatorOutage {
			return to, known
		}
		if time.Since(start) >= leaderWaitTimeout {
			c.coordinatorMissed = time.Now()
			return to, false
		}

		if !wakeup.Sleep(c.drain, coordinatorPoll) {
			return to, false
		}
	}
}

// checkCoordinatorType returns an error code and message for an unsupported key type.
func checkCoordinatorType(keyType int8) (code int16, text *string) {
	var reason string
	switch keyType {
	case groupCoordinator, transactionCoordinator:
		return 0, nil
	case shareCoordinator:
		code, reason = kerr.InvalidRequest.Code, "there is no share coordinator; use key type 0 to find the coordinator of a share group"
	default:
		code, reason = kerr.InvalidRequest.Code, "unknown type of coordinator key"
	}
	return code, &reason
}
