package metacache

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/version"
)

// A replica of cluster version 1 stops at a field of the limits that it does not know.
func TestLimitsHaveOnlyTheFieldsOfTheClusterVersion(t *testing.T) {
	v := New()
	arguments := []kernel.Argument{{Name: "x-dead-letter-exchange", Value: "failed"}}
	topic := &kernel.Topic{Tenant: "/", Name: "jobs", Queue: &kernel.Queue{Type: kernel.Quorum, Arguments: arguments}}
	group := &catalog.ShareGroup{Address: kernel.QueueAddress("/", "jobs")}

	before := v.Limits(topic, group)
	commit(v, catalog.RaiseVersion{Version: version.V2})
	after := v.Limits(topic, group)

	if before.DefaultLimit || before.KeepsDeadLetters {
		t.Errorf("at version 1, got %+v, want neither DefaultLimit nor KeepsDeadLetters", before)
	}
	if !after.DefaultLimit || !after.KeepsDeadLetters {
		t.Errorf("at version 2, got %+v, want DefaultLimit and KeepsDeadLetters", after)
	}
}

func TestRetentionHasOnlyTheFieldsOfTheClusterVersion(t *testing.T) {
	v := New()
	topic := &kernel.Topic{Tenant: "/", Kind: kernel.Plain, Name: "events"}

	before := v.Retention(topic)
	commit(v, catalog.RaiseVersion{Version: version.V2})
	after := v.Retention(topic)

	if before.NotesTimeOrder || !after.NotesTimeOrder {
		t.Errorf("NotesTimeOrder at versions 1 and 2: got %t and %t, want false and true", before.NotesTimeOrder, after.NotesTimeOrder)
	}
}
