package cli

import (
	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func (a *app) transactionCommand() *cobra.Command {
	var all bool
	query := func(a *app) api.Call {
		return api.ListTransactions.Call(api.ListTransactionsRequest{TenantPath: a.listedTenant(), All: all})
	}
	list := a.listCommand("List the transactions that are open or ending", query,
		column{"tenant", "vhost"}, column{"id", "transactional_id"}, column{"user", "user"}, column{"state", "state"},
		column{"age", "age_ms"}, column{"timeout", "timeout_ms"}, column{"topics", "topics"})

	list.Flags().BoolVar(&all, "all", false, "also list the transactional IDs without such a transaction")
	describe := a.verb("describe ID", "Show a transactional ID and its transaction", 1, 1, func(c *client, args []string) error {
		return a.describe(c, api.GetTransaction.Call(a.transaction(args[0])), transactionSections)
	})

	abort := a.verb("abort ID", "Abort an open transaction in all its partitions, and fence its producer", 1, 1,
		func(c *client, args []string) error {
			return c.change(api.AbortTransaction.Call(api.AbortTransactionRequest{TransactionPath: a.transaction(args[0])}))
		})
	return noun("transaction", "List and abort Kafka transactions", list, describe, abort)
}

func (a *app) transaction(id string) api.TransactionPath {
	return api.TransactionPath{TenantPath: a.selectedTenant(), ID: id}
}
