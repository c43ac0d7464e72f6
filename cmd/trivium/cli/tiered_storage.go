package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"

	"github.com/spf13/cobra"
)

func (a *app) tieredStorageCommand() *cobra.Command {
	status := a.verb("status", "Show where the segments of the node at --url are; fails while readers wait for the object store", 0, 0, a.tierStatus)
	return noun("tiered-storage", "Manage the segments in the object store", status, a.acceptLossCommand(), a.relocateCommand())
}

// lostRecords is the API's description of the records of one partition in a lost object.
type lostRecords struct {
	Object, VHost, Topic string

	Partition int32
	First     int64 `json:"first_offset"`
	Last      int64 `json:"last_offset"`
	Messages  int64
}

func (l lostRecords) String() string {
	if l.Messages == 0 {
		return fmt.Sprintf("no known messages, in %s", cell(l.Object))
	}
	return fmt.Sprintf("%d messages of %s (tenant %s, partition %d, offsets %d to %d), in %s",
		l.Messages, cell(l.Topic), cell(l.VHost), l.Partition, l.First, l.Last, cell(l.Object))
}

func (a *app) tierStatus(c *client, _ []string) error {
	var info struct {
		Enabled  bool
		Outage   string
		Replicas []json.RawMessage
		Lost     []lostRecords
	}

	if err := c.get("tiered-storage", &info); err != nil {
		return err
	}
	if !info.Enabled && len(info.Replicas) == 0 {
		return errors.New("tiered storage is off; set object_store.bucket and tiered_storage.enabled")
	}

	err := a.print(info.Replicas, []column{
		{"data-group", "data_group"}, {"remote-segments", "remote_segments"}, {"remote-bytes", "remote_bytes"},
		{"local-bytes", "local_bytes"}, {"local-only-bytes", "local_only_bytes"}, {"damaged", "damaged_objects"},
	})
	for _, l := range info.Lost {
		fmt.Fprintln(os.Stderr, "trivium: lost:", l)
	}

	switch {
	case err != nil:
		return err
	case info.Outage != "":
		return fmt.Errorf("readers of remote segments wait: %s", info.Outage)
	case len(info.Lost) > 0:
		return errors.New("readers of the lost messages wait; put the objects back, or run `trivium tiered-storage accept-loss --yes`")
	}
	return nil
}

func (a *app) acceptLossCommand() *cobra.Command {
	var yes bool
	cmd := a.verb("accept-loss", "Give up the messages that status lists as lost, so that their readers continue", 0, 0, func(c *client, _ []string) error {
		if !yes {
			return usage("accept-loss cannot be undone; check `trivium tiered-storage status`, and add --yes")
		}
		var rows rawList
		if err := c.doWithProgress(http.MethodPost, "tiered-storage/accept-loss", nil, &rows, newProgress("rewriting", mebibytes)); err != nil {
			return err
		}
		return a.print(rows, []column{
			{"tenant", "vhost"}, {"topic", "topic"}, {"partition", "partition"}, {"first", "first_offset"}, {"last", "last_offset"},
			{"messages", "messages"}, {"object", "object"},
		})
	})
	cmd.Flags().BoolVar(&yes, "yes", false, "confirm that the messages are given up")
	return cmd
}

func (a *app) relocateCommand() *cobra.Command {
	var force bool
	cmd := a.verb("relocate", "Use the bucket and prefix of the node at --url, to which the objects have been copied", 0, 0, func(c *client, _ []string) error {
		var moved struct{ Location string }
		if err := c.doWithProgress(http.MethodPost, "tiered-storage/relocate", map[string]bool{"force": force}, &moved, newProgress("listing", mebibytes)); err != nil {
			return err
		}
		fmt.Fprintf(a.out, "the cluster's segments are now in %s; give all nodes that bucket and prefix\n", cell(moved.Location))
		return nil
	})
	cmd.Flags().BoolVar(&force, "force", false, "even if objects are absent there; they are then reported as lost")
	return cmd
}
