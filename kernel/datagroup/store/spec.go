package store

import (
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/kvstate"
)

// These types are documented in the internal packages that define them.
type (
	PartitionID    = entry.PartitionID  // starts at 1 within a data group and is never reused
	ShareGroupID   = entry.ShareGroupID // identifies a share group within a data group
	PartitionSpec  = fsm.PartitionSpec  // asks for one partition of a topic
	ShareGroupSpec = fsm.ShareGroupSpec // asks for a share group; see also Batch.Configure
	PartitionInfo  = fsm.PartitionInfo  // describes a partition in listings
	TopicInfo      = fsm.TopicInfo      // describes a topic in listings
	ShareGroupInfo = fsm.ShareGroupInfo // describes a share group in listings
	Mark           = fsm.Mark           // durable flags on a share group
	Split          = fsm.Split          // describes a split; see PrepareSplit
	SplitTopic     = fsm.SplitTopic     // is a topic that the new group of a split gets
	KeySelector    = kvstate.Selector   // selects keys that leave in a split
	SessionUpdate  = fsm.SessionUpdate  // changes of a session's packet IDs
)

// The flags of a share group; see fsm.Mark.
const (
	MarkConsumed = fsm.MarkConsumed
	MarkDeleted  = fsm.MarkDeleted
	MarkUnused   = fsm.MarkUnused
)
