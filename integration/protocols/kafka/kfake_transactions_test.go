package kafka

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// transactions compares the transaction APIs. Runs below version 12 of Produce add their partitions
// explicitly.
func (c *comparison) transactions() {
	id := c.prefix + "txn"
	topic := c.prefix + "txn-topic"
	group := c.prefix + "txn-group"
	c.exchange(constant(&kmsg.CreateTopicsRequest{
		TimeoutMillis: 10_000,
		Topics:        []kmsg.CreateTopicsRequestTopic{{Topic: topic, NumPartitions: 1, ReplicationFactor: 1}},
	}))

	c.learnTopic(topic)
	producers := map[*side]*rawProducer{}
	initRequest := func(timeout int32) func(*side) kmsg.Request {
		return constant(&kmsg.InitProducerIDRequest{
			TransactionalID:          &id,
			TransactionTimeoutMillis: timeout,
			ProducerID:               -1,
			ProducerEpoch:            -1,
		})
	}

	start := func(step string) {
		responses := c.exchange(initRequest(60_000))
		for i, s := range c.sides {
			resp := responses[i].(*kmsg.InitProducerIDResponse)
			producers[s] = &rawProducer{id: id, producer: resp.ProducerID, epoch: resp.ProducerEpoch}
			s.aliases[fmt.Sprint(resp.ProducerID)] = "<transactional producer>"
		}
		c.compare(step, responses)
	}

	end := func(step string, commit bool) {
		responses := c.exchange(func(s *side) kmsg.Request { return producers[s].endRequest(commit) })
		c.compare(step, responses)
		for i, s := range c.sides {
			producers[s].ended(responses[i].(*kmsg.EndTxnResponse))
		}
	}

	add := func(step string, partitions ...int32) {
		c.check(step, func(s *side) kmsg.Request { return producers[s].addRequest(topic, partitions...) })
	}
	addGroup := func(step string) {
		c.check(step, func(s *side) kmsg.Request { return producers[s].addGroupRequest(group) })
	}
	commit := func(step string) {
		c.check(step, func(s *side) kmsg.Request { return producers[s].offsetRequest(group, topic, 1) })
	}
	fetchOffset := func(step string) {
		c.check(step, func(s *side) kmsg.Request {
			return &kmsg.OffsetFetchRequest{
				RequireStable: true,
				Group:         group,
				Topics:        []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: []int32{0}}},
				Groups: []kmsg.OffsetFetchRequestGroup{{
					Group:       group,
					MemberEpoch: -1,
					Topics: []kmsg.OffsetFetchRequestGroupTopic{{
						Topic:      topic,
						TopicID:    s.id(topic),
						Partitions: []int32{0},
					}},
				}},
			}
		})
	}

	describe := func(step string) {
		c.check(step, constant(&kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{id, id + "-missing"}}))
		c.check(step, constant(&kmsg.ListTransactionsRequest{DurationFilterMillis: -1}))
	}

	c.check("transaction", constant(&kmsg.FindCoordinatorRequest{
		CoordinatorType: 1,
		CoordinatorKey:  id,
		CoordinatorKeys: []string{id},
	}))
	c.check("long timeout", initRequest(3_600_000))

	start("transactional")
	describe("empty")
	end("nothing to commit", true)
	add("missing partition", 0, 7)
	add("add", 0)
	c.check("transactional", func(s *side) kmsg.Request { return producers[s].produceRequest(topic, s.id(topic), "a") })

	addGroup("add")
	commit("commit")
	describe("ongoing")
	c.check("ongoing", constant(&kmsg.DescribeProducersRequest{
		Topics: []kmsg.DescribeProducersRequestTopic{{Topic: topic, Partitions: []int32{0, 7}}},
	}))

	end("commit", true)
	fetchOffset("committed transaction")
	add("next", 0)
	end("abort", false)

	fenced := map[*side]*rawProducer{c.sides[0]: producers[c.sides[0]], c.sides[1]: producers[c.sides[1]]}
	start("second instance")
	producers = fenced
	add("fenced", 0)
	addGroup("fenced")
	commit("fenced")
	end("fenced", true)
}
