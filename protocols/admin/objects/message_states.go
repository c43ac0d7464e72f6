package objects

import (
	"fmt"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// maxStates limits the positions in an api.MessageStatesRequest.
const maxStates = 500

// checkSettles refuses a log whose messages are never settled.
func checkSettles(c *request.Caller, addr kernel.ShareGroupAddress) error {
	q, ok := c.Status.Queue(addr.Tenant, metacache.QueueName(addr))
	if !ok || metacache.QueueType(q.Topic, q.Spec) == kernel.Stream {
		return rest.BadRequest("only a queue or a share group has unsettled messages, and a topic or a stream has not")
	}
	return nil
}

// checkStateCondition refuses a condition on the state that no message of a log can meet.
func checkStateCondition(c *request.Caller, addr kernel.ShareGroupAddress, wanted api.StateCondition) error {
	switch {
	case wanted.Settled && wanted.Unsettled:
		return rest.BadRequest("give either settled or unsettled")
	case wanted.Settled || wanted.Unsettled:
		return checkSettles(c, addr)
	}
	return nil
}

// isSelected reports whether a message meets a condition on its state.
func isSelected(wanted api.StateCondition, isSettled bool) bool {
	if isSettled {
		return !wanted.Unsettled
	}
	return !wanted.Settled
}

// getMessageStates returns the present states of messages that a search or a browse has returned.
func getMessageStates(c *request.Caller, req *api.MessageStatesRequest) (map[string]string, error) {
	addr, err := logAddress(c, req.LogPath)
	if err != nil {
		return nil, err
	}
	offsets, err := parsePositions(req.At)
	if err != nil {
		return nil, err
	}

	states := map[string]string{}
	err = c.WithConn(addr.Tenant, func(conn *broker.Conn) error {
		b, err := c.Status.Browse(conn.Client, addr)
		if err != nil {
			return err
		}

		for partition, list := range offsets {
			if partition >= b.Partitions() {
				return rest.BadRequest(fmt.Sprintf("partition %d does not exist", partition))
			}
			for i, state := range b.States(c.Ctx, partition, list) {
				states[fmt.Sprintf("%d:%d", partition, list[i])] = state
			}
		}
		return nil
	})
	return states, err
}

// parsePositions returns the offsets of a list such as "0:17,2:5" by partition.
func parsePositions(text string) (map[int32][]int64, error) {
	positions := strings.FieldsFunc(text, func(r rune) bool { return r == ',' })
	if len(positions) > maxStates {
		return nil, rest.BadRequest(fmt.Sprintf("at can have at most %d positions", maxStates))
	}

	offsets := map[int32][]int64{}
	for _, position := range positions {
		var partition int32
		var offset int64
		if _, err := fmt.Sscanf(position+"\n", "%d:%d\n", &partition, &offset); err != nil || partition < 0 || offset < 0 {
			return nil, rest.BadRequest("at must be a list of partitions with offsets, such as 0:17,2:5")
		}
		offsets[partition] = append(offsets[partition], offset)
	}
	return offsets, nil
}
