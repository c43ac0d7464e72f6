package kafka

import (
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
)

// codes maps kernel error codes to Kafka error codes (Kafka protocol guide, "Error
// Codes"). Kafka has separate codes for topics and groups.
var codes = map[kernel.Code]struct{ topic, group *kerr.Error }{
	kernel.CodeInternal:       {kerr.UnknownServerError, kerr.UnknownServerError},
	kernel.CodeNotFound:       {kerr.UnknownTopicOrPartition, kerr.GroupIDNotFound},
	kernel.CodeExists:         {kerr.TopicAlreadyExists, kerr.InvalidRequest},
	kernel.CodeAccessRefused:  {kerr.TopicAuthorizationFailed, kerr.GroupAuthorizationFailed},
	kernel.CodeLocked:         {kerr.TopicAuthorizationFailed, kerr.GroupAuthorizationFailed},
	kernel.CodePrecondition:   {kerr.PolicyViolation, kerr.NonEmptyGroup},
	kernel.CodeInvalidName:    {kerr.InvalidTopicException, kerr.InvalidGroupID},
	kernel.CodeInvalid:        {kerr.InvalidRequest, kerr.InvalidRequest},
	kernel.CodeNotAllowed:     {kerr.PolicyViolation, kerr.PolicyViolation},
	kernel.CodeNotImplemented: {kerr.UnsupportedVersion, kerr.UnsupportedVersion},
	kernel.CodeTooLarge:       {kerr.MessageTooLarge, kerr.OffsetMetadataTooLarge},
	kernel.CodeCorrupt:        {kerr.CorruptMessage, kerr.UnknownServerError},
	kernel.CodeLimit:          {kerr.PolicyViolation, kerr.GroupMaxSizeReached},
	kernel.CodeUnavailable:    {kerr.NotLeaderForPartition, kerr.CoordinatorNotAvailable},
	kernel.CodeUnknown:        {kerr.NotEnoughReplicasAfterAppend, kerr.CoordinatorNotAvailable},
	kernel.CodeOutOfRange:     {kerr.OffsetOutOfRange, kerr.OffsetOutOfRange},
	kernel.CodeSequenceGap:    {kerr.OutOfOrderSequenceNumber, kerr.UnknownServerError},
	kernel.CodeFenced:         {kerr.InvalidProducerEpoch, kerr.FencedInstanceID},
	kernel.CodePressure:       {kerr.KafkaStorageError, kerr.CoordinatorNotAvailable},
	kernel.CodeDropped:        {kerr.UnknownTopicOrPartition, kerr.GroupIDNotFound},
}

// topicCode returns the code for an error on a topic or partition.
func topicCode(err error) int16 {
	if err == nil {
		return 0
	}
	return codes[kernel.CodeOf(err)].topic.Code
}

// produceCode returns the error code for a batch that was not stored. A limit, usually low disk space, is temporary and
// gets a retriable code. A full tenant gets POLICY_VIOLATION, because clients would retry a retriable code silently
// until their delivery timeout. Other errors are mapped by topicCode.
func produceCode(err error) int16 {
	if quota.IsFull(err) {
		return kerr.PolicyViolation.Code
	}
	if kernel.CodeOf(err) == kernel.CodeLimit {
		return kerr.KafkaStorageError.Code
	}
	if kernel.CodeOf(err) == kernel.CodePrecondition { // the batch does not belong to the open transaction
		return kerr.InvalidTxnState.Code
	}
	return topicCode(err)
}

// metadataCode maps all transient errors to LEADER_NOT_AVAILABLE. librdkafka treats
// other codes as permanent (rd_kafka_parse_Metadata) and fails the messages queued for
// the topic.
func metadataCode(code int16) int16 {
	switch code {
	case kerr.NotLeaderForPartition.Code, kerr.NotEnoughReplicasAfterAppend.Code, kerr.KafkaStorageError.Code:
		return kerr.LeaderNotAvailable.Code
	}
	return code
}

// groupCode returns the code for an error on a consumer group.
func groupCode(err error) int16 {
	if quota.IsFull(err) {
		return kerr.PolicyViolation.Code
	}
	if err == nil {
		return 0
	}
	return codes[kernel.CodeOf(err)].group.Code
}

// controllerCode returns the error code for a request that clients send to the controller. It replaces the errors of a
// partition leader in the result of topicCode, because admin clients retry NOT_CONTROLLER but not those errors.
func controllerCode(err error) int16 { return forController(topicCode(err)) }

// forController converts the result of topicCode as controllerCode does.
func forController(code int16) int16 {
	switch code {
	case kerr.NotLeaderForPartition.Code:
		return kerr.NotController.Code
	case kerr.NotEnoughReplicasAfterAppend.Code:
		return kerr.RequestTimedOut.Code
	}
	return code
}

// batchCode returns the code for a batch that failed validation.
func batchCode(err error) int16 {
	switch kernel.CodeOf(err) {
	case kernel.CodeCorrupt:
		return kerr.CorruptMessage.Code
	case kernel.CodeNotImplemented:
		return kerr.UnsupportedForMessageFormat.Code
	case kernel.CodeTooLarge:
		return kerr.MessageTooLarge.Code
	default:
		return kerr.InvalidRecord.Code
	}
}

// fetchCode is topicCode restricted to the codes that consumers expect in a Fetch
// response. Java's FetchCollector fails on any other.
func fetchCode(err error) int16 {
	switch kernel.CodeOf(err) {
	case kernel.CodeNotFound, kernel.CodeDropped, kernel.CodeUnavailable, kernel.CodeOutOfRange,
		kernel.CodeAccessRefused, kernel.CodeLocked, kernel.CodeCorrupt:
		return topicCode(err)
	default:
		return kerr.UnknownServerError.Code
	}
}

// message returns the text of err for an ErrorMessage field, or nil.
func message(err error) *string {
	if err == nil {
		return nil
	}
	text := err.Error()
	return &text
}

// errNotLeader sends a client to the leader of a partition.
var errNotLeader error = &kernel.Error{Code: kernel.CodeUnavailable, Detail: "this node is not the leader"}
