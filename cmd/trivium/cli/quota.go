package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/config"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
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

func (a *app) quotaCommand() *cobra.Command {
	var user string
	var eachUser bool
	put := func(c *client, done string, limits map[string]*int64) error {
		scope := definitions.QuotaScope{VHost: a.tenant, User: user, EachUser: definitions.Bool(eachUser)}
		switch {
		case user != "" && (eachUser || a.tenant != ""):
			return usage("--for-user cannot be combined with --each-user or --tenant")
		case user == "" && !eachUser:
			// The default tenant applies only here. With --each-user, no tenant means all tenants.
			scope.VHost = a.selectedTenant().VHost
		}

		body := api.QuotaSettings{QuotaScope: scope, Limits: limits}
		if err := c.change(api.PutQuotas.Call(api.PutQuotasRequest{Body: body})); err != nil {
			return err
		}
		a.say("%s the quota %s.", done, strings.Join(slices.Sorted(maps.Keys(limits)), ", "))
		return nil
	}

	set := a.verb("set QUOTA=VALUE...", "Set quotas of a tenant, a user or each user", 1, maxQuotaArguments,
		func(c *client, args []string) error {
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
	clearCmd := a.verb("clear QUOTA...", "Remove quotas of a tenant, a user or each user", 1, maxQuotaArguments,
		func(c *client, args []string) error {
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

	columns := []column{{"tenant", "vhost"}, {"user", "user"}, {"quota", "name"}, {"limit", "limit"}, {"usage", "usage"}}
	cmd := noun("quota", "Manage the quotas of tenants and users",
		a.asList(columns, a.verb("list", "List quotas with their usage", 0, 0, a.listQuotas)), set, clearCmd)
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
			return nil, usage("%q is not a quota with a value, such as max-connections=100 or max-stored-bytes=10GiB", arg)
		}
		limits[name] = &n
	}
	return limits, nil
}

func (a *app) listQuotas(c *client, _ []string) error {
	var rows rawList
	if err := c.Do(api.ListQuotas.Call(api.ListQuotasRequest{TenantPath: a.listedTenant()}), &rows); err != nil {
		return err
	}
	rows = sortRows(rows, a.list.sortField) // before the figures become text
	if a.format == "json" || a.format == "yaml" {
		return a.print(rows, nil)
	}

	for i := range rows {
		var err error
		if rows[i], err = quotaRow(rows[i]); err != nil {
			return fmt.Errorf("decode a quota: %w", err)
		}
	}
	return a.print(rows, a.list.columns)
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
			return sizeCell(n)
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
