package kafka

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
)

// mergeRepeats makes a request that only reads name each thing once, at its first position. Otherwise a few bytes that
// repeat the name of a large group would multiply the response. Clients match responses by name.
//
// Requests that write stay as they are, and so do the repeats for which Kafka has an error. Metadata merges its topics
// after their lookup, because a name and an ID may be the same topic. OffsetFetch and DescribeShareGroupOffsets merge
// their groups in their handlers; see mergeOffsetGroups.
func mergeRepeats(request kmsg.Request) {
	switch req := request.(type) {
	case *kmsg.FetchRequest:
		dropRepeatedFetches(req)
	case *kmsg.ListOffsetsRequest:
		mergeListOffsets(req)
	case *kmsg.FindCoordinatorRequest:
		req.CoordinatorKeys = distinct(req.CoordinatorKeys)
	case *kmsg.DescribeGroupsRequest:
		req.Groups = distinct(req.Groups)
	case *kmsg.ConsumerGroupDescribeRequest:
		req.Groups = distinct(req.Groups)
	case *kmsg.ShareGroupDescribeRequest:
		req.GroupIDs = distinct(req.GroupIDs)
	case *kmsg.DescribeTransactionsRequest:
		req.TransactionalIDs = distinct(req.TransactionalIDs)
	case *kmsg.ListTransactionsRequest:
		req.StateFilters = distinct(req.StateFilters)
	case *kmsg.ListGroupsRequest:
		req.StatesFilter = distinct(req.StatesFilter)
		req.TypesFilter = distinct(req.TypesFilter)
	case *kmsg.OffsetForLeaderEpochRequest:
		mergeLeaderEpochs(req)
	case *kmsg.DescribeConfigsRequest:
		mergeConfigResources(req)
	case *kmsg.DescribeProducersRequest:
		mergeProducerTopics(req)
	}
}

// mergeBy keeps the first element with each key, and passes each later one to merge, which may be nil. It reuses list.
func mergeBy[T any, K comparable](list []T, key func(*T) K, merge func(first, repeat *T)) []T {
	if len(list) < 2 {
		return list
	}

	positions := make(map[K]int)
	kept := list[:0]
	for i := range list {
		k := key(&list[i])
		if at, isRepeat := positions[k]; !isRepeat {
			positions[k] = len(kept)
			kept = append(kept, list[i])
		} else if merge != nil {
			merge(&kept[at], &list[i])
		}
	}
	return kept
}

// distinct returns the first occurrence of each element. It reuses list.
func distinct[T comparable](list []T) []T {
	return mergeBy(list, func(v *T) T { return *v }, nil)
}

// topicKey identifies a topic in a request, whose version has either names or IDs.
type topicKey struct {
	name string
	id   kernel.TopicID
}

// dropRepeatedFetches removes repeated partitions, and repeated topics that have no other partition. It moves nothing,
// because the order of the partitions decides which of them get the room in the response.
func dropRepeatedFetches(req *kmsg.FetchRequest) {
	if len(req.Topics) == 1 && len(req.Topics[0].Partitions) == 1 {
		return
	}

	type partitionKey struct{ topic, index int32 }
	numbers := make(map[topicKey]int32)
	seen := make(map[partitionKey]bool)

	kept := req.Topics[:0]
	for _, t := range req.Topics {
		number, isRepeat := numbers[topicKey{t.Topic, t.TopicID}]
		if !isRepeat {
			number = int32(len(numbers))
			numbers[topicKey{t.Topic, t.TopicID}] = number
		}

		t.Partitions = slices.DeleteFunc(t.Partitions, func(p kmsg.FetchRequestTopicPartition) bool {
			wasSeen := seen[partitionKey{number, p.Partition}]
			seen[partitionKey{number, p.Partition}] = true
			return wasSeen
		})
		if !isRepeat || len(t.Partitions) > 0 {
			kept = append(kept, t)
		}
	}
	req.Topics = kept
}

// mergeListOffsets merges the topics of a request, unless it repeats a partition, which is an error for each repeat.
func mergeListOffsets(req *kmsg.ListOffsetsRequest) {
	seen := make(map[topicPartition]bool)
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			if seen[topicPartition{t.Topic, p.Partition}] {
				return
			}
			seen[topicPartition{t.Topic, p.Partition}] = true
		}
	}

	type topic = kmsg.ListOffsetsRequestTopic
	req.Topics = mergeBy(req.Topics, func(t *topic) string { return t.Topic }, func(first, repeat *topic) {
		first.Partitions = append(first.Partitions, repeat.Partitions...)
	})
}

func mergeLeaderEpochs(req *kmsg.OffsetForLeaderEpochRequest) {
	type topic = kmsg.OffsetForLeaderEpochRequestTopic
	req.Topics = mergeBy(req.Topics, func(t *topic) string { return t.Topic }, func(first, repeat *topic) {
		first.Partitions = append(first.Partitions, repeat.Partitions...)
	})

	index := func(p *kmsg.OffsetForLeaderEpochRequestTopicPartition) int32 { return p.Partition }
	for i := range req.Topics {
		req.Topics[i].Partitions = mergeBy(req.Topics[i].Partitions, index, nil)
	}
}

func mergeConfigResources(req *kmsg.DescribeConfigsRequest) {
	type resource = kmsg.DescribeConfigsRequestResource
	type key struct {
		kind kmsg.ConfigResourceType
		name string
	}

	keyOf := func(r *resource) key { return key{r.ResourceType, r.ResourceName} }
	req.Resources = mergeBy(req.Resources, keyOf, func(first, repeat *resource) {
		if len(first.ConfigNames) == 0 || len(repeat.ConfigNames) == 0 { // no names mean all configs
			first.ConfigNames = nil
		} else {
			first.ConfigNames = append(first.ConfigNames, repeat.ConfigNames...)
		}
	})
}

func mergeProducerTopics(req *kmsg.DescribeProducersRequest) {
	type topic = kmsg.DescribeProducersRequestTopic
	req.Topics = mergeTopics(req.Topics, func(t *topic) string { return t.Topic }, func(t *topic) *[]int32 { return &t.Partitions })
}

// mergeOffsetGroups merges the groups of a request for offsets. fields returns the name and the topics of a group. Null
// topics ask for all offsets of the group. The result says which groups do so, because another entry of such a group may
// name partitions that have no offset.
func mergeOffsetGroups[G, T any](groups []G, fields func(*G) (string, *[]T)) (merged []G, wantsAll map[string]bool) {
	wantsAll = make(map[string]bool)
	for i := range groups {
		if name, topics := fields(&groups[i]); *topics == nil {
			wantsAll[name] = true
		}
	}

	nameOf := func(g *G) string {
		name, _ := fields(g)
		return name
	}
	return mergeBy(groups, nameOf, func(first, repeat *G) {
		_, topics := fields(first)
		_, more := fields(repeat)
		*topics = append(*topics, *more...)
	}), wantsAll
}

// mergeTopics merges the topics with the same key, and makes the partitions of each distinct.
func mergeTopics[T any, K comparable](topics []T, key func(*T) K, partitions func(*T) *[]int32) []T {
	topics = mergeBy(topics, key, func(first, repeat *T) {
		*partitions(first) = append(*partitions(first), *partitions(repeat)...)
	})

	for i := range topics {
		*partitions(&topics[i]) = distinct(*partitions(&topics[i]))
	}
	return topics
}
