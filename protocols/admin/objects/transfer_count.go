package objects

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/rules/predicate"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

const (
	// countTime is how long a dry run counts messages. Someone waits for the number, and a lower bound warns just as well.
	countTime = 3 * time.Second
	// countedAtOnce limits the matches of one step of a count.
	countedAtOnce = 4096
	// maxDestinations limits api.TransferCount.Destinations.
	maxDestinations = 20
)

var errStatesUnknown = kernel.NewError(kernel.CodeUnavailable, "the queue's leader has not said which messages are settled")

// matchScan visits the messages of a log that a search finds, for at most countTime.
type matchScan struct {
	log   kernel.ShareGroupAddress
	query status.SearchQuery
	// floors has the offsets before which no message of a partition is of interest. It may be nil.
	floors     map[int32]int64
	withStates bool
	// visit gets each match without its payload. state is empty unless withStates is set.
	visit func(record *kernel.View, state string)
}

// run reports whether the scan has reached the end of the log. It needs the rights of a search, and counts as one.
func (s *matchScan) run(c *request.Caller) (isWhole bool, err error) {
	if err := startSearch(c); err != nil {
		return false, err
	}
	defer c.Searches.Finish(c.User.Name)

	if err := c.Reserve(messagesMemory); err != nil {
		return false, err
	}
	err = c.WithConn(s.log.Tenant, func(conn *broker.Conn) error {
		b, err := c.Status.Browse(conn.Client, s.log)
		for deadline := time.Now().Add(countTime); err == nil && !isWhole && time.Now().Before(deadline); {
			isWhole, err = s.step(c, b)
		}
		return err
	})
	return isWhole, err
}

func (s *matchScan) step(c *request.Caller, b *status.Browser) (isDone bool, err error) {
	from := &s.query.From
	from.Offset = max(from.Offset, s.floors[from.Partition])
	s.query.MaxMatches = countedAtOnce
	result, err := b.Search(c.Ctx, s.query)
	if err != nil {
		return false, err
	}
	*from = result.Next

	for matches := result.Matches; len(matches) > 0; {
		partition := matches[0].Partition
		var offsets []int64
		for i := 0; i < len(matches) && matches[i].Partition == partition; i++ {
			offsets = append(offsets, matches[i].Record.Offset)
		}

		states := make([]string, len(offsets))
		if s.withStates {
			states = b.States(c.Ctx, partition, offsets)
		}
		if len(states) != len(offsets) {
			return false, errStatesUnknown
		}

		for i, state := range states {
			s.visit(&matches[i].Record, state)
		}
		matches = matches[len(offsets):]
	}
	return result.Done, nil
}

// countReplay counts the messages that a replay of a log would copy. filter has the period of the replay.
func countReplay(
	c *request.Caller,
	req *api.ReplayRequest,
	log kernel.ShareGroupAddress,
	filter predicate.Spec,
) (*api.TransferCount, error) {
	count := &api.TransferCount{}
	isQueue := checkSettles(c, log) == nil
	if isQueue {
		count.Waiting = new(int64)
	}

	scan := matchScan{log: log, query: status.SearchQuery{Predicate: filter, ByArrival: req.ByArrival}, withStates: isQueue}
	scan.visit = func(_ *kernel.View, state string) {
		isSettled := state == status.StateSettled
		if !isSelected(req.StateCondition, isSettled) {
			return
		}
		count.Messages++
		if isQueue && !isSettled {
			*count.Waiting++
		}
	}

	isWhole, err := scan.run(c)
	count.AtLeast = !isWhole
	return count, err
}

// countRedrive counts the dead letters that a redrive would take from a queue, by where they came from. filter may be nil.
func countRedrive(c *request.Caller, source api.ObjectPath, filter *predicate.Spec) (*api.TransferCount, error) {
	q, err := queue(c, source.VHost, source.Name)
	if err != nil {
		return nil, err
	}

	scan := matchScan{log: q.Address, floors: map[int32]int64{}, withStates: true}
	scan.query.Predicate = request.ValueOf(filter)
	for _, p := range MeasureQueues(c, []status.ShareGroup{q}, &statuspb.Detail{Progress: true})[0].Stats.GetProgress() {
		scan.floors[p.Partition] = p.Floor
	}

	count := &api.TransferCount{}
	byOrigin := map[shovel.Origin]int64{}
	scan.visit = func(record *kernel.View, state string) {
		origin, isDeadLetter := shovel.OriginOf(record)
		switch {
		case state == status.StateSettled:
		case state == status.StateUnacked, !isDeadLetter, origin == shovel.Origin{Name: q.Name}:
			count.Staying++
		default:
			count.Messages++
			byOrigin[origin]++
		}
	}

	isWhole, err := scan.run(c)
	count.AtLeast = !isWhole
	count.Destinations, count.MoreDestinations = largestOrigins(byOrigin)
	return count, err
}

// largestOrigins returns the origins with the most messages, and the number of the others.
func largestOrigins(messages map[shovel.Origin]int64) (list []api.RedriveDestination, more int) {
	origins := slices.SortedFunc(maps.Keys(messages), func(a, b shovel.Origin) int {
		return cmp.Or(cmp.Compare(messages[b], messages[a]), cmp.Compare(a.Name, b.Name))
	})
	for _, origin := range origins[:min(len(origins), maxDestinations)] {
		destination := api.RedriveDestination{Kind: "queue", Name: origin.Name, Messages: messages[origin]}
		if origin.IsShovel {
			destination.Kind = "shovel"
		}
		list = append(list, destination)
	}
	return list, len(origins) - len(list)
}
