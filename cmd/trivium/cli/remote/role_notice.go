package remote

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// grantToRole calls grant, which gives a role rights in the selected tenant. If the role had rights only in other
// tenants before, grantToRole prints a notice. Role names are global, so every user of the role now has rights in all
// those tenants, which the operator may not expect.
func grantToRole(a *command.App, c *command.Client, name string, grant func() error) error {
	var before api.RoleDefinition
	if err := c.Do(api.GetRole.Call(api.NamePath{Name: name}), &before); err != nil && !apiclient.IsNotFound(err) {
		return err
	}
	if err := grant(); err != nil {
		return err
	}

	var others []string
	for i := range before.Permissions {
		others = append(others, before.Permissions[i].VHost)
	}

	tenant := a.SelectedTenant().VHost
	if len(others) > 0 && !slices.Contains(others, tenant) {
		fmt.Fprintf(os.Stderr, "trivium: the role %s also has rights in the tenant %s, so each of its users has them there and in %s; "+
			"to keep tenants apart, give each a role of its own\n", command.Cell(name),
			command.Cell(strings.Join(others, ", ")), command.Cell(tenant))
	}
	return nil
}
