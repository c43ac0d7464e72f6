package remote

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// tenantFlags are the settings that tenant create and tenant alter take.
type tenantFlags struct {
	cmd                    *cobra.Command
	description, queueType string
}

func (f *tenantFlags) addTo(cmd *cobra.Command) *cobra.Command {
	f.cmd = cmd
	cmd.Flags().StringVar(&f.description, "description", "", "description of the tenant")
	cmd.Flags().StringVar(&f.queueType, "default-queue-type", "",
		"type of durable queues declared without one: classic, quorum or stream")
	return cmd
}

// apply replaces the settings whose flags were given, and reports whether that changes any.
func (f *tenantFlags) apply(settings *api.VHostSettings) (changes bool) {
	old := *settings
	if f.cmd.Flags().Changed("description") {
		settings.Description = f.description
	}
	if f.queueType != "" {
		settings.DefaultType = f.queueType
	}
	return settings.Description != old.Description || settings.DefaultType != old.DefaultType
}

func putTenant(name string, settings api.VHostSettings) api.Call {
	return api.PutVHost.Call(api.PutVHostRequest{TenantPath: api.TenantPath{VHost: name}, Body: settings})
}

func createTenant(a *command.App) *cobra.Command {
	var flags tenantFlags
	cmd := a.Verb("create NAME", "Create a tenant and grant yourself all permissions in it", 1, 1,
		func(c *command.Client, args []string) error {
			var settings api.VHostSettings
			flags.apply(&settings)
			if err := c.Change(putTenant(args[0], settings).IfAbsent()); !apiclient.IsPreconditionFailed(err) {
				return err
			}

			// As with a queue, it is no error if the tenant exists as it was asked for.
			if err := c.Do(api.GetVHost.Call(api.TenantPath{VHost: args[0]}), &settings); err != nil {
				return err
			}
			if flags.apply(&settings) {
				return fmt.Errorf("tenant '%s' already exists with other settings; change them with `trivium tenant alter`", args[0])
			}
			return nil
		})
	return flags.addTo(cmd)
}

func alterTenant(a *command.App) *cobra.Command {
	var flags tenantFlags
	cmd := a.Verb("alter NAME", "Change the description or the default queue type of a tenant", 1, 1,
		func(c *command.Client, args []string) error {
			if !flags.cmd.Flags().Changed("description") && flags.queueType == "" {
				return command.Usagef("give --description or --default-queue-type")
			}

			var settings api.VHostSettings
			if err := c.Do(api.GetVHost.Call(api.TenantPath{VHost: args[0]}), &settings); err != nil {
				return err
			}
			flags.apply(&settings)
			return c.Change(putTenant(args[0], settings).IfMatch(c.ETag))
		})
	return flags.addTo(cmd)
}
