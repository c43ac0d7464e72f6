package remote

import (
	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func transactionCommand(a *command.App) *cobra.Command {
	var all bool
	query := func(a *command.App) api.Call {
		return api.ListTransactions.Call(api.ListTransactionsRequest{TenantPath: a.ListedTenant(), All: all})
	}
	list := a.ListCommand("List the transactions that are open or ending", query, []command.Column{
		{"tenant", "vhost"}, {"id", "transactional_id"}, {"user", "user"}, {"state", "state"}, {"age", "age_ms"},
		{"timeout", "timeout_ms"}, {"topics", "topics"},
	})

	list.Flags().BoolVar(&all, "all", false, "also list the transactional IDs without such a transaction")
	describe := a.Verb("describe ID", "Show a transactional ID and its transaction", 1, 1, func(c *command.Client, args []string) error {
		return describe(a, c, api.GetTransaction.Call(transaction(a, args[0])), transactionSections)
	})

	abort := a.Verb("abort ID", "Abort an open transaction in all its partitions, and fence its producer", 1, 1,
		func(c *command.Client, args []string) error {
			return c.Change(api.AbortTransaction.Call(api.AbortTransactionRequest{TransactionPath: transaction(a, args[0])}))
		})
	return command.Noun("transaction", "List and abort Kafka transactions", list, describe, abort)
}

func transaction(a *command.App, id string) api.TransactionPath {
	return api.TransactionPath{TenantPath: a.SelectedTenant(), ID: id}
}
