package remote

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/cmd/trivium/config"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

const quotaHelp = `Quotas apply to the whole cluster and to all protocols.

  max-message-rate    messages published per second   tenant, user, each user
  max-byte-rate       bytes published per second      tenant, user, each user
  max-consume-byte-rate
                      bytes consumed per second       tenant, user, each user
  max-stored-bytes    bytes stored                    tenant
  max-memory          bytes of memory on each node    tenant
  max-connections     client connections              tenant, user, each user
  max-channels        AMQP channels                   user, each user
  max-queues          queues and Kafka topics         tenant
  max-sessions        MQTT sessions                   tenant, user
  max-subscriptions   subscriptions of MQTT sessions  tenant, user`

// maxQuotaArguments exceeds the number of quotas.
const maxQuotaArguments = 20

func quotaCommand(a *command.App) *cobra.Command {
	var user string
	var eachUser bool
	put := func(c *command.Client, done string, limits map[string]*int64) error {
		scope := api.QuotaScope{VHost: a.Tenant, User: user, EachUser: api.Bool(eachUser)}
		switch {
		case user != "" && (eachUser || a.Tenant != ""):
			return command.Usagef("--for-user cannot be combined with --each-user or --tenant")
		case user == "" && !eachUser:
			// The default tenant applies only here. With --each-user, no tenant means all tenants.
			scope.VHost = a.SelectedTenant().VHost
		}

		body := api.QuotaSettings{QuotaScope: scope, Limits: limits}
		if err := c.Change(api.PutQuotas.Call(api.PutQuotasRequest{Body: body})); err != nil {
			return err
		}
		a.Say("%s the quota %s.", done, strings.Join(slices.Sorted(maps.Keys(limits)), ", "))
		return nil
	}

	set := a.Verb("set QUOTA=VALUE...", "Set quotas of a tenant, a user or each user", 1, maxQuotaArguments,
		func(c *command.Client, args []string) error {
			limits, err := parseQuotas(args)
			if err != nil {
				return err
			}
			return put(c, "Set", limits)
		})

	set.Long = set.Short + ".\n\n" + quotaHelp +
		"\n\nA value is a number, a size such as 10MiB, or unlimited, which exempts a user from a default."
	set.Example = "  trivium quota set --tenant shop max-stored-bytes=50GiB max-byte-rate=20MiB\n" +
		"  trivium quota set --tenant shop --each-user max-message-rate=100\n" +
		"  trivium quota set --for-user importer max-message-rate=unlimited"
	clearCmd := a.Verb("clear QUOTA...", "Remove quotas of a tenant, a user or each user", 1, maxQuotaArguments,
		func(c *command.Client, args []string) error {
			limits := make(map[string]*int64)
			for _, name := range args {
				// A null value removes the quota.
				limits[name] = nil
			}
			return put(c, "Removed", limits)
		})

	for _, cmd := range []*cobra.Command{set, clearCmd} {
		cmd.Flags().StringVar(&user, "for-user", "", "change the quotas of the user with this `name`, in all tenants")
		cmd.Flags().BoolVar(&eachUser, "each-user", false,
			"change the default for each user: in --tenant, or in all tenants without it")
	}

	columns := []command.Column{{"tenant", "vhost"}, {"user", "user"}, {"quota", "name"}, {"limit", "limit"}, {"usage", "usage"}}
	cmd := command.Noun("quota", "Manage the quotas of tenants and users",
		a.AsList(columns, a.Verb("list", "List quotas with their usage", 0, 0, withApp(a, listQuotas))), set, clearCmd)
	cmd.Long = quotaHelp
	return cmd
}

func isByteQuota(name string) bool {
	return name == kernel.QuotaByteRate || name == kernel.QuotaConsumeByteRate ||
		name == kernel.QuotaStoredBytes || name == kernel.QuotaMemory
}

func parseQuotas(args []string) (map[string]*int64, error) {
	limits := make(map[string]*int64)
	for _, arg := range args {
		name, text, _ := strings.Cut(arg, "=")
		n, err := strconv.ParseInt(text, 10, 64)
		var size config.Bytes
		switch {
		case err == nil:
		case text == "unlimited":
			n = kernel.Unlimited
		case isByteQuota(name) && size.UnmarshalText([]byte(text)) == nil:
			n = int64(size)
		default:
			return nil, command.Usagef("%q is not a quota with a value, such as max-connections=100 or max-stored-bytes=10GiB", arg)
		}
		limits[name] = &n
	}
	return limits, nil
}

func listQuotas(a *command.App, c *command.Client, _ []string) error {
	var rows command.RawList
	if err := c.Do(api.ListQuotas.Call(api.ListQuotasRequest{TenantPath: a.ListedTenant()}), &rows); err != nil {
		return err
	}
	rows = command.SortRows(rows, a.List.SortField) // before the figures become text
	if a.Format == "json" || a.Format == "yaml" {
		return a.Print(rows, nil)
	}

	for i := range rows {
		var err error
		if rows[i], err = quotaRow(rows[i]); err != nil {
			return fmt.Errorf("decode a quota: %w", err)
		}
	}
	return a.Print(rows, a.List.Columns)
}

// quotaRow converts a quota of the API to the cells of a table.
func quotaRow(raw json.RawMessage) (json.RawMessage, error) {
	var q api.Quota

	if err := json.Unmarshal(raw, &q); err != nil {
		return nil, err
	}
	format := func(n int64) string {
		switch {
		case n < 0:
			return "unlimited"
		case isByteQuota(q.Name):
			return command.SizeCell(n)
		}
		return strconv.FormatInt(n, 10)
	}

	row := map[string]string{
		"vhost": cmp.Or(q.VHost, "(all)"),
		"user":  cmp.Or(q.User, "(all)"),
		"name":  q.Name,
		"limit": format(q.Limit),
	}
	if q.EachUser {
		row["user"] = "(each)"
	}
	if q.Usage != nil {
		row["usage"] = format(*q.Usage)
	}
	return json.Marshal(row)
}
