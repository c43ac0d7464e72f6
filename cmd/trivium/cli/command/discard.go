package command

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// countTimeout limits how long counting delays a change.
const countTimeout = 5 * time.Second

// MaxDiscardFlag is the name of the flag that limits how many messages a command may discard.
const MaxDiscardFlag = "max-discard"

// errOnlyCounted ends a command whose dry run has printed what it would discard.
var errOnlyCounted = errors.New("a dry run has changed nothing")

// addDiscardFlags adds the flags of a command whose change discards.
func addDiscardFlags(cmd *cobra.Command, declared change) {
	cmd.Flags().Uint64(MaxDiscardFlag, 0, "change nothing if more than `N` messages would be lost")
	if !declared.hasOwnDryRun {
		cmd.Flags().Bool("dry-run", false, "change nothing, and show what would be lost and what depends on it")
	}
}

// discardGuard sends the request of a command that discards. It has the node count first, asks the user if it may, and
// lets the node enforce the number that the user has agreed to.
type discardGuard struct {
	a       *App
	Cmd     *cobra.Command
	subject string // the command and its object, as in "queue purge 'jobs' in tenant '/'"

	Preview  *api.DiscardPreview // after the request, with the true number; nil if the node could not count
	countErr error
}

// Send returns the response of a successful request, whose body the caller must close.
func (g *discardGuard) Send(c *Client, call api.Call) (*http.Response, error) {
	g.count(c, call)
	limit, _ := g.Cmd.Flags().GetUint64(MaxDiscardFlag)
	hasLimit := g.Cmd.Flags().Changed(MaxDiscardFlag)
	switch {
	case g.countErr != nil && (hasLimit || IsOn(g.Cmd, "dry-run")): // an older node would ignore the limit
		return nil, g.countErr
	case IsOn(g.Cmd, "dry-run"):
		return nil, cmp.Or(g.printPreview(), errOnlyCounted)
	case hasLimit:
		return g.sendAgreed(c, call, int64(min(limit, math.MaxInt64)))
	case g.countErr != nil:
		return g.sendUncounted(c, call)
	case !g.a.MayAsk:
		return g.sendAgreed(c, call, api.AnyNumber)
	}

	if err := g.ask(); err != nil {
		return nil, err
	}
	resp, err := g.sendAgreed(c, call, g.Preview.Messages)
	if refusal, ok := errors.AsType[*apiclient.Error](err); !ok || refusal.Status != http.StatusConflict {
		return resp, err
	}

	g.count(c, call)
	if g.countErr != nil {
		return g.sendUncounted(c, call)
	}
	question := fmt.Sprintf("More messages have arrived. %s now %s, and whatever arrives until you answer. Continue?",
		g.subject, DescribeLoss(g.Preview, PresentTense))
	if err := g.a.Confirm(question); err != nil {
		return nil, err
	}
	return g.sendAgreed(c, call, api.AnyNumber)
}

func (g *discardGuard) count(c *Client, call api.Call) {
	ctx, cancel := context.WithTimeout(c.Ctx, countTimeout)
	defer cancel()

	limited := c.Client
	limited.Ctx = ctx
	g.Preview = &api.DiscardPreview{}
	g.countErr = limited.Do(call.CountDiscards(), g.Preview)
	if g.countErr != nil {
		g.Preview = nil
	}
}

// ask asks whether to go on, unless nothing is lost or repeated, and only bindings are affected.
func (g *discardGuard) ask() error {
	harms := func(d api.Dependent) bool { return d.Kind != "binding" }
	if !losesAny(g.Preview) && g.Preview.Restored == 0 && !slices.ContainsFunc(g.Preview.Dependents, harms) {
		return nil
	}
	printDependents(g.a.ErrOut, g.Preview)

	effect := DescribeLoss(g.Preview, PresentTense)
	if restored := g.Preview.Restored; restored > 0 {
		effect = fmt.Sprintf("brings back %s, and %s", apiclient.MessageCount(restored), effect)
	}
	return g.a.Confirm(fmt.Sprintf("%s %s. Continue?", g.subject, effect))
}

func (g *discardGuard) sendAgreed(c *Client, call api.Call, messages int64) (*http.Response, error) {
	resp, err := c.Send(call.MaxDiscard(messages))
	if err != nil {
		return nil, err
	}

	if discarded, err := strconv.ParseInt(resp.Header.Get(api.DiscardedHeader), 10, 64); err == nil {
		evicted, _ := strconv.ParseInt(resp.Header.Get(api.EvictedHeader), 10, 64) // only a rewind has the header
		g.Preview.Messages = discarded + evicted
	}
	return resp, nil
}

// sendUncounted sends a request whose loss is unknown. It does not ask about one that is going to be refused.
func (g *discardGuard) sendUncounted(c *Client, call api.Call) (*http.Response, error) {
	refusal, isAnswer := errors.AsType[*apiclient.Error](g.countErr)
	isHopeless := isAnswer && (refusal.Status == http.StatusNotFound || refusal.Status == http.StatusUnauthorized)
	if g.a.MayAsk && !isHopeless {
		question := fmt.Sprintf("%s may discard messages, which could not be counted: %v. Continue?", g.subject, g.countErr)
		if err := g.a.Confirm(question); err != nil {
			return nil, err
		}
	}
	return c.Send(call)
}

// outcome returns the end of the sentence that reports the change, such as ", discarding 2 messages", or "".
func (g *discardGuard) outcome() string {
	alwaysCounts := g.Cmd.Name() == "purge" || g.Cmd.Name() == "delete-settled" || CommandPath(g.Cmd) == "shovel delete"
	switch {
	case g.Preview == nil:
		return ", discarding an unknown number of messages"
	case losesAny(g.Preview) || alwaysCounts:
		return ", " + DescribeLoss(g.Preview, participle)
	}
	return ""
}

func (g *discardGuard) printPreview() error {
	if g.a.Format != "table" {
		encoded, err := json.Marshal(g.Preview)
		if err != nil {
			return err
		}
		return g.a.PrintOne(encoded)
	}

	fmt.Fprintln(g.a.Out, Cell(fmt.Sprintf("%s %s.", g.subject, DescribeLoss(g.Preview, PresentTense))))
	for _, effect := range g.Preview.Effects {
		fmt.Fprintln(g.a.Out, Cell(effect))
	}
	printDependents(g.a.Out, g.Preview)
	return nil
}

func printDependents(w io.Writer, p *api.DiscardPreview) {
	for _, d := range p.Dependents {
		fmt.Fprintln(w, Cell("  "+DescribeDependent(d)))
	}
	if p.MoreDependents > 0 {
		fmt.Fprintf(w, "  and %d more\n", p.MoreDependents)
	}
}

// DescribeDependent says in words what a change does to an object that depends on the changed one.
func DescribeDependent(d api.Dependent) string {
	switch {
	case d.Kind == "cluster":
		return "the cluster " + d.Effect
	case d.Name == "":
		return fmt.Sprintf("a %s that you may not see %s", d.Kind, d.Effect)
	}
	return fmt.Sprintf("%s '%s' %s", d.Kind, d.Name, d.Effect)
}

func losesAny(p *api.DiscardPreview) bool {
	return p.Messages > 0 || p.History > 0 || p.Uncounted != ""
}

// lossVerbs has the verbs of DescribeLoss in one form.
type lossVerbs struct{ discard, skip, leave, deadLetter string }

var (
	PresentTense = lossVerbs{"discards", "skips", "leaves", "dead-letters"}
	participle   = lossVerbs{"discarding", "skipping", "leaving", "dead-lettering"}
)

// DescribeLoss returns a text such as "discards 2 messages and a history of 5 records".
func DescribeLoss(p *api.DiscardPreview, verbs lossVerbs) string {
	messages := func(n int64) string {
		if p.AtMost {
			return "up to " + apiclient.MessageCount(n)
		}
		return apiclient.MessageCount(n)
	}

	switch {
	case p.Fate == api.FateUnrouted:
		return fmt.Sprintf("%s %s that it has not routed", verbs.skip, RecordCount(p.Messages))
	case p.Fate == api.FateUnread:
		return fmt.Sprintf("%s %s that it has not read", verbs.skip, RecordCount(p.Messages))
	case p.Fate == api.FateRemote && p.Uncounted != "":
		return fmt.Sprintf("%s %s at the other broker", verbs.leave, p.Uncounted)
	case p.Fate == api.FateRemote:
		return fmt.Sprintf("%s %s at the other broker until the shovel's queue there expires", verbs.leave, messages(p.Messages))
	case p.DeadLetters > 0 && p.DeadLetters >= p.Messages:
		return verbs.deadLetter + " " + messages(p.Messages)
	}

	var parts []string
	if p.Messages > 0 || p.History > 0 || p.Uncounted == "" {
		parts = append(parts, messages(p.Messages-p.DeadLetters))
	}
	if p.DeadLetters > 0 {
		parts = append(parts, verbs.deadLetter+" "+messages(p.DeadLetters))
	}
	if p.History > 0 {
		parts = append(parts, "a history of "+RecordCount(p.History))
	}
	if p.Uncounted != "" {
		parts = append(parts, p.Uncounted)
	}
	return verbs.discard + " " + strings.Join(parts, " and ")
}

// RecordCount returns n with the word "record" or "records".
func RecordCount(n int64) string {
	if n == 1 {
		return "1 record"
	}
	return fmt.Sprintf("%d records", n)
}
