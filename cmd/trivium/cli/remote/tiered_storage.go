package remote

import (
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func tieredStorageCommand(a *command.App) *cobra.Command {
	status := a.Verb("status",
		"Show where the segments of the node at --url are; fails while readers wait for the object store", 0, 0, withApp(a, tierStatus))
	return command.Noun("tiered-storage", "Manage the segments in the object store", status, relocateCommand(a))
}

func tierStatus(a *command.App, c *command.Client, _ []string) error {
	var info struct {
		api.TieredStorage
		Replicas command.RawList `json:"replicas"`
	}

	if err := c.Do(api.GetTieredStorage.Call(command.NoParameters), &info); err != nil {
		return err
	}
	if !info.Enabled && len(info.Replicas) == 0 {
		return errors.New("tiered storage is off; set object_store.bucket and tiered_storage.enabled")
	}

	err := a.Print(info.Replicas, []command.Column{
		{"data-group", "data_group"}, {"remote-segments", "remote_segments"}, {"remote", "remote_bytes"},
		{"local", "local_bytes"}, {"local-only", "local_only_bytes"}, {"damaged", "damaged_objects"},
	})
	for _, l := range info.Lost {
		fmt.Fprintln(os.Stderr, "trivium: lost:", lossText(l))
	}

	switch {
	case err != nil:
		return err
	case info.Outage != "":
		return fmt.Errorf("readers of remote segments wait: %s", info.Outage)
	case len(info.Lost) > 0:
		return errors.New("readers of the lost messages wait; put the objects back, or run `trivium accept-loss --yes`")
	}
	return nil
}

func relocateCommand(a *command.App) *cobra.Command {
	var force bool
	cmd := a.Verb("relocate", "Use the bucket and prefix of the node at --url, to which the objects have been copied", 0, 0,
		func(c *command.Client, _ []string) error {
			call := api.RelocateObjects.Call(api.RelocateRequest{Body: api.RelocationSettings{Force: force}})
			var moved api.Relocation
			if err := c.DoWithProgress(call, &moved, apiclient.NewProgress("listing", apiclient.Sizes)); err != nil {
				return err
			}
			a.Say("the cluster's segments are now in %s; give all nodes that bucket and prefix", moved.Location)
			return nil
		})
	cmd.Flags().BoolVar(&force, "force", false, "even if objects are absent there; they are then reported as lost")
	return cmd
}
