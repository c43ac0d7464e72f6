package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"
)

// API keys referenced by other files.
const (
	keyBareSASL         = -1 // a SASL message without a request header
	keyProduce          = 0
	keyOffsetCommit     = 8
	keyJoinGroup        = 11
	keySyncGroup        = 14
	keySASLHandshake    = 17
	keyApiVersions      = 18
	keyTxnOffsetCommit  = 28
	keySASLAuthenticate = 36
)

// api describes one supported request type.
type api struct {
	// advertised is the lowest version listed in ApiVersions. It is below min where
	// clients check for a version they do not use: librdkafka before 2.11.1 disables
	// compression without Produce 0 (KAFKA-18659).
	advertised int16
	min, max   int16
	handle     func(c *conn, req kmsg.Request, r *reply)
}

// apis holds the supported request types by API key. Other APIs are not advertised.
var apis map[int16]api

func init() { apis = table() } // avoids an initialization cycle through handleApiVersions

func table() map[int16]api {
	return map[int16]api{
		0:  {0, 3, 13, async((*conn).handleProduce)},
		1:  {4, 4, 18, async((*conn).handleFetch)},
		2:  {0, 0, 10, direct((*conn).handleListOffsets)},
		3:  {0, 0, 13, direct((*conn).handleMetadata)},
		8:  {0, 0, 10, async((*conn).handleOffsetCommit)},
		9:  {0, 0, 10, direct((*conn).handleOffsetFetch)},
		10: {0, 0, 6, direct((*conn).handleFindCoordinator)},
		11: {0, 0, 9, async((*conn).handleJoinGroup)},
		12: {0, 0, 4, direct((*conn).handleHeartbeat)},
		13: {0, 0, 5, direct((*conn).handleLeaveGroup)},
		14: {0, 0, 5, async((*conn).handleSyncGroup)},
		15: {0, 0, 6, direct((*conn).handleDescribeGroups)},
		16: {0, 0, 5, direct((*conn).handleListGroups)},
		17: {0, 0, 1, async((*conn).handleSASLHandshake)},
		18: {0, 0, 4, direct((*conn).handleApiVersions)},
		19: {0, 0, 7, direct((*conn).handleCreateTopics)},
		20: {0, 0, 6, direct((*conn).handleDeleteTopics)},
		21: {0, 0, 2, direct((*conn).handleDeleteRecords)},
		22: {0, 0, 5, direct((*conn).handleInitProducerID)},
		23: {2, 2, 4, direct((*conn).handleOffsetForLeaderEpoch)},
		24: {0, 0, 3, direct((*conn).handleAddPartitionsToTxn)},
		25: {0, 0, 4, direct((*conn).handleAddOffsetsToTxn)},
		26: {0, 0, 5, direct((*conn).handleEndTxn)},
		28: {0, 0, 5, direct((*conn).handleTxnOffsetCommit)},
		29: {0, 0, 3, direct((*conn).handleDescribeACLs)},
		30: {0, 0, 3, direct((*conn).handleCreateACLs)},
		31: {0, 0, 3, direct((*conn).handleDeleteACLs)},
		32: {0, 0, 4, direct((*conn).handleDescribeConfigs)},
		33: {0, 0, 2, direct((*conn).handleAlterConfigs)},
		35: {0, 0, 4, direct((*conn).handleDescribeLogDirs)},
		36: {0, 0, 2, async((*conn).handleSASLAuthenticate)},
		37: {0, 0, 3, direct((*conn).handleCreatePartitions)},
		42: {0, 0, 2, direct((*conn).handleDeleteGroups)},
		43: {0, 0, 2, direct((*conn).handleElectLeaders)},
		44: {0, 0, 1, direct((*conn).handleIncrementalAlterConfigs)},
		45: {0, 0, 1, direct((*conn).handleAlterPartitionReassignments)},
		46: {0, 0, 0, direct((*conn).handleListPartitionReassignments)},
		47: {0, 0, 0, direct((*conn).handleOffsetDelete)},
		48: {0, 0, 1, direct((*conn).handleDescribeClientQuotas)},
		49: {0, 0, 1, direct((*conn).handleAlterClientQuotas)},
		50: {0, 0, 0, direct((*conn).handleDescribeUserSCRAMCredentials)},
		51: {0, 0, 0, direct((*conn).handleAlterUserSCRAMCredentials)},
		55: {0, 0, 2, direct((*conn).handleDescribeQuorum)},
		60: {0, 0, 2, direct((*conn).handleDescribeCluster)},
		61: {0, 0, 0, direct((*conn).handleDescribeProducers)},
		65: {0, 0, 0, direct((*conn).handleDescribeTransactions)},
		66: {0, 0, 2, direct((*conn).handleListTransactions)},
		68: {0, 0, 1, async((*conn).handleConsumerGroupHeartbeat)},
		69: {0, 0, 1, direct((*conn).handleConsumerGroupDescribe)},
		74: {0, 0, 1, direct((*conn).handleListConfigResources)},
		75: {0, 0, 0, direct((*conn).handleDescribeTopicPartitions)},
		76: {1, 1, 1, direct((*conn).handleShareGroupHeartbeat)},
		77: {1, 1, 1, direct((*conn).handleShareGroupDescribe)},
		78: {1, 1, 2, async((*conn).handleShareFetch)},
		79: {1, 1, 2, async((*conn).handleShareAcknowledge)},
		90: {0, 0, 1, direct((*conn).handleDescribeShareGroupOffsets)},
		91: {0, 0, 0, direct((*conn).handleAlterShareGroupOffsets)},
		92: {0, 0, 0, direct((*conn).handleDeleteShareGroupOffsets)},
	}
}

// onlyReads reports whether requests of a type have a direct handler that can be run again without harm. Metadata may
// create topics, but only once.
func onlyReads(key int16) bool {
	switch kmsg.Key(key) {
	case kmsg.ListOffsets, kmsg.Metadata, kmsg.OffsetFetch, kmsg.FindCoordinator, kmsg.DescribeGroups, kmsg.ListGroups,
		kmsg.OffsetForLeaderEpoch, kmsg.DescribeACLs, kmsg.DescribeConfigs, kmsg.DescribeLogDirs,
		kmsg.ListPartitionReassignments, kmsg.DescribeClientQuotas, kmsg.DescribeUserSCRAMCredentials,
		kmsg.DescribeQuorum, kmsg.DescribeCluster, kmsg.DescribeProducers, kmsg.DescribeTransactions,
		kmsg.ListTransactions, kmsg.ConsumerGroupDescribe, kmsg.ListConfigResources, kmsg.DescribeTopicPartitions,
		kmsg.ShareGroupDescribe, kmsg.DescribeShareGroupOffsets:
		return true
	}
	return false
}

// usualResponse is the size in bytes that most responses of direct handlers stay below.
const usualResponse = 128

// direct adapts a handler that fills in the response before it returns.
func direct[Q kmsg.Request, P kmsg.Response](fn func(*conn, Q, P)) func(*conn, kmsg.Request, *reply) {
	return func(c *conn, req kmsg.Request, r *reply) {
		resp := req.ResponseKind().(P)
		fn(c, req.(Q), resp)
		if c.net == nil { // handleForwarded encodes it
			r.send(resp)
			return
		}

		// A response takes several times less memory once it is encoded.
		c.answer(r, appendResponse(make([]byte, 0, usualResponse), r.correlation, resp))
	}
}

// async adapts a handler that completes its reply itself, possibly later.
func async[Q kmsg.Request](fn func(*conn, Q, *reply)) func(*conn, kmsg.Request, *reply) {
	return func(c *conn, req kmsg.Request, r *reply) { fn(c, req.(Q), r) }
}
