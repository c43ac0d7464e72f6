package command

import (
	"bufio"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// change declares what a command says after it has changed something. In its texts, $1 and $2 are the quoted arguments,
// and $in names the selected tenant.
type change struct {
	done    string // empty if the command says more than a fixed text can
	existed string // replaces done if the node has created nothing

	discards     bool // its request goes through a discardGuard
	hasOwnDryRun bool // the command has a flag --dry-run that shows something else than the guard's preview
}

// Changes has the commands by their paths.
var Changes = map[string]change{
	"queue create":           {done: "Created queue $1 $in", existed: "Queue $1 exists already $in"},
	"queue delete":           {done: "Deleted queue $1 $in", discards: true},
	"queue purge":            {done: "Purged queue $1 $in", discards: true},
	"queue retry":            {done: "Ended the delays in queue $1 $in"},
	"queue pause":            {done: "Paused queue $1 $in"},
	"queue resume":           {done: "Resumed queue $1 $in"},
	"queue receive-mqtt":     {done: "Queue $1 $in now receives its MQTT topic"},
	"queue delete-settled":   {done: "Deleted the settled records of queue $1 $in", discards: true, hasOwnDryRun: true},
	"topic create":           {done: "Created topic $1 $in", existed: "Updated topic $1 $in"},
	"topic alter":            {done: "Updated topic $1 $in"},
	"topic delete":           {done: "Deleted topic $1 $in", discards: true},
	"topic receive-mqtt":     {done: "Topic $1 $in now receives its MQTT topic"},
	"topic delete-settled":   {done: "Deleted the settled records of topic $1 $in", discards: true, hasOwnDryRun: true},
	"exchange create":        {done: "Created exchange $1 $in", existed: "Exchange $1 exists already $in"},
	"exchange delete":        {done: "Deleted exchange $1 $in", discards: true},
	"binding create":         {done: "Bound $2 to exchange $1 $in"},
	"binding delete":         {done: "Deleted a binding from exchange $1 to $2 $in"},
	"group delete":           {done: "Deleted group $1 $in", discards: true},
	"group rewind":           {discards: true},
	"route set":              {done: "Set route $1 $in"},
	"route delete":           {done: "Deleted route $1 $in", discards: true},
	"shovel set":             {done: "Set shovel $1 $in"},
	"shovel start":           {done: "Started shovel $1 $in"},
	"shovel stop":            {done: "Stopped shovel $1 $in"},
	"shovel delete":          {done: "Deleted shovel $1 $in", discards: true},
	"link delete":            {done: "Deleted link $1 $in"},
	"policy set":             {done: "Set policy $1 $in"},
	"policy delete":          {done: "Deleted policy $1 $in"},
	"definitions import":     {done: "Imported the definitions in $1"},
	"connection close":       {done: "Closed connection $1"},
	"session delete":         {done: "Deleted session $1 $in", discards: true},
	"transaction abort":      {done: "Aborted the transaction of $1 $in", discards: true},
	"user create":            {done: "Created user $1"},
	"user delete":            {done: "Deleted user $1", discards: true, hasOwnDryRun: true},
	"user password":          {done: "Changed the password of user $1"},
	"user roles":             {done: "Set the roles of user $1"},
	"user tags":              {done: "Set the tags of user $1"},
	"role set":               {done: "Set the permissions of role $1 $in"},
	"role clear":             {done: "Removed the permissions of role $1 $in"},
	"role tags":              {done: "Set the tags of role $1"},
	"role delete":            {done: "Deleted role $1"},
	"identity revoke":        {done: "Revoked identity $1", discards: true, hasOwnDryRun: true},
	"identity restore":       {done: "Restored identity $1"},
	"tenant create":          {done: "Created tenant $1", existed: "Tenant $1 exists already"},
	"tenant alter":           {done: "Updated tenant $1"},
	"tenant delete":          {done: "Deleted tenant $1", discards: true},
	"tenant purge-delayed":   {discards: true},
	"permission set":         {done: "Set the permissions of user $1 $in"},
	"permission clear":       {done: "Removed the permissions of user $1 $in"},
	"topic-permission set":   {done: "Set the topic permissions of user $1 for exchange $2 $in"},
	"topic-permission clear": {done: "Removed topic permissions of user $1 $in"},
	"rule allow":             {done: "Added to the rules of $1 $in"},
	"rule deny":              {done: "Added to the denials of $1 $in"},
	"rule remove":            {done: "Removed rules of $1 $in"},
	"rule clear":             {done: "Removed rules of $1 $in"},
}

// CommandPath returns the path of cmd without the name of the program, such as "queue purge".
func CommandPath(cmd *cobra.Command) string {
	return strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ")
}

// IsOn reports whether cmd has a boolean flag that is true.
func IsOn(cmd *cobra.Command, flag string) bool {
	on, _ := cmd.Flags().GetBool(flag)
	return on
}

// runChange calls run for a command in changes. It asks first if run would discard messages, and then says what it did.
func (a *App) runChange(cmd *cobra.Command, c *Client, args []string, run func(*Client, []string) error) error {
	declared := Changes[CommandPath(cmd)]
	expand := strings.NewReplacer(
		"$1", "'"+args[0]+"'",
		"$2", "'"+args[min(1, len(args)-1)]+"'",
		"$in", "in tenant '"+a.SelectedTenant().VHost+"'",
	).Replace

	if declared.discards {
		subject := fmt.Sprintf("%s '%s'", CommandPath(cmd), args[0])
		if isOfTenant := cmd.Parent().Name() == "tenant"; (declared.done == "" && !isOfTenant) || strings.Contains(declared.done, "$in") {
			subject += expand(" $in")
		}
		c.Guard = &discardGuard{a: a, Cmd: cmd, subject: subject}
	}

	err := run(c, args)
	if errors.Is(err, errOnlyCounted) {
		return nil
	}
	if err != nil || declared.done == "" {
		return err
	}

	if declared.existed != "" && !c.Created {
		declared.done = declared.existed
	}
	outcome := ""
	if c.Guard != nil {
		outcome = c.Guard.outcome()
	}
	a.Say("%s%s.", expand(declared.done), outcome)
	return nil
}

// replacingCommands create an object or change the existing one. They have the flag createOnlyFlag.
var replacingCommands = []string{"permission set", "policy set", "route set", "shovel set", "topic create", "topic-permission set"}

const createOnlyFlag = "create-only"

// guardedCommands can discard messages by lowering a limit. Only the node can tell whether they do, so they use SendGuarded.
var guardedCommands = []string{"policy set", "policy delete", "definitions import", "topic create", "topic alter", "exchange log"}

// SendGuarded sends a request that has an api.LossGuard. It first sets the guard. If the node then refuses the request,
// it says what the change discards, asks the user if it may ask, and repeats the request without the guard.
func (a *App) SendGuarded(call api.Call, send func(api.Call) error) error {
	err := send(call.KeepMessages())
	refusal, ok := errors.AsType[*apiclient.Error](err)
	if !ok || refusal.Status != http.StatusConflict {
		return err
	}

	losses := apiclient.SayTenant(refusal.Reason)
	if !a.MayAsk {
		PrintWarning("with this change, " + losses)
	} else if err := a.Confirm("With this change, " + losses + ". Continue?"); err != nil {
		return err
	}
	return send(call)
}

// Confirm asks a question, and returns an error unless the answer is yes.
func (a *App) Confirm(question string) error {
	fmt.Fprint(a.ErrOut, Cell(question), " [y/N] ")
	answer, _ := bufio.NewReader(a.In).ReadString('\n') // no answer is a refusal
	answer = strings.ToLower(strings.TrimSpace(answer))
	if answer != "y" && answer != "yes" {
		return errors.New("nothing was changed")
	}
	return nil
}

// Say prints one line about a change on standard error, unless a program has asked for JSON or YAML.
func (a *App) Say(format string, args ...any) {
	if a.Format == "table" {
		fmt.Fprintln(a.ErrOut, Cell(fmt.Sprintf(format, args...)))
	}
}

// IsTerminal reports whether stream is a file that is a terminal.
func IsTerminal(stream any) bool {
	file, isFile := stream.(*os.File)
	return isFile && term.IsTerminal(int(file.Fd()))
}
