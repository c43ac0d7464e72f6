package local

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/cmd/trivium/config"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// maxHealthResponse limits the response of a health check, in bytes.
const maxHealthResponse = 64 << 10

// healthPollInterval is the pause between the attempts of --wait.
const healthPollInterval = 100 * time.Millisecond

// healthCheck holds the flags of the health command.
type healthCheck struct {
	settings    config.Flags
	url, caFile string
	profile     string
	live        bool
	timeout     time.Duration
	wait        time.Duration
}

func healthCommand() *cobra.Command {
	var h healthCheck
	cmd := &cobra.Command{
		Use:   "health",
		Short: "Check that a node is ready to serve clients",
		Long: "Exit with 0 if a node is ready to serve clients, and otherwise with 1 and the reason. It needs no\n" +
			"login. Without --url, it asks the node that the configuration file and the variables describe, or that of the\n" +
			"package. On a machine without a node, it asks the first URL of the current profile. It never tries another node.",
		Args: command.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := h.run(cmd.Context()); err != nil {
				return err
			}
			_, err := fmt.Fprintln(cmd.OutOrStdout(), "ok")
			return err
		},
	}

	var all pflag.FlagSet
	h.settings.Register(&all)
	f := cmd.Flags()
	f.AddFlag(all.Lookup("config"))
	f.StringVar(&h.url, "url", "", "`URL` of the node's HTTP listener (default $"+apiclient.EnvURL+" or the local node's)")
	f.StringVar(&h.caFile, "ca-file", "", "PEM `file` with the CA certificate that verifies the node")
	f.StringVar(&h.profile, "profile", "", "connection `profile` whose first URL and CA are used (default $"+command.EnvProfile+")")
	f.BoolVar(&h.live, "live", false, "only check that the process responds")
	command.DurationVar(f, &h.timeout, "timeout", 5*time.Second, "time to wait for the response")
	command.DurationVar(f, &h.wait, "wait", 0, "repeat the check until it succeeds, for up to this time")
	return cmd
}

// run performs the health check. It never returns a apiclient.ConnectError, which has an exit code of its own, because Docker
// defines only the exit codes 0 and 1 for a health check.
func (h *healthCheck) run(ctx context.Context) error {
	local := command.FindLocalNode(&h.settings, command.PackagedDir)
	base, advice, err := h.chooseNode(local)
	if err != nil {
		return err
	}
	if base == "" {
		return errors.New("the health check needs http.listen or http.tls_listen, which are off")
	}

	check := "/health/ready"
	if h.live {
		check = "/health/live"
	}
	at, err := url.Parse(strings.TrimSuffix(base, "/") + check)
	if err != nil || at.Host == "" {
		return command.Usagef("--url %q is not an http:// or https:// URL", base)
	}

	transport, err := command.NewTransport(local, at.Hostname(), h.caFile)
	if err != nil {
		return err
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, at.String(), nil)
	if err != nil {
		return apiclient.UsageError{Err: err}
	}

	client := &http.Client{Transport: transport, Timeout: h.timeout}
	deadline := time.Now().Add(h.wait)
	for {
		err := askHealth(client, req, advice)
		if err == nil || h.wait <= 0 {
			return err
		}
		if !time.Now().Before(deadline) || !wakeup.Sleep(ctx, healthPollInterval) {
			return fmt.Errorf("gave up waiting: %w", err)
		}
	}
}

// askHealth sends one health check. advice is added to the error of a failed connection.
func askHealth(client *http.Client, req *http.Request, advice string) error {
	resp, err := client.Do(req)
	if err != nil && advice != "" {
		err = fmt.Errorf("%w; %s", err, advice)
	}
	if err != nil {
		return fmt.Errorf("the node does not respond: %w", err)
	}
	defer resp.Body.Close()

	var health struct{ Status, Reason string }
	_ = json.NewDecoder(io.LimitReader(resp.Body, maxHealthResponse)).Decode(&health) // the status is then empty
	switch {
	case health.Status == "":
		return fmt.Errorf("%s is not the health check of a node: it responded with %s", req.URL, resp.Status)
	case resp.StatusCode != http.StatusOK:
		return fmt.Errorf("the node is not ready: %s", command.Cell(health.Reason))
	}
	return nil
}

// chooseNode returns the URL to ask, and advice for a failed connection. A node on this machine takes precedence over
// the current profile, so that a script does not take another node's health for its own.
func (h *healthCheck) chooseNode(local command.LocalNode) (base, advice string, err error) {
	hasNode := local.HasFile || local.Advice != ""
	p, err := command.ChooseProfile(h.profile, h.url != "" || hasNode)
	if err != nil {
		return "", "", err
	}
	if p != nil {
		h.caFile = cmp.Or(h.caFile, p.CAFile)
		return cmp.Or(h.url, p.Urls()[0]), "", nil
	}

	if given := cmp.Or(h.url, os.Getenv(apiclient.EnvURL)); given != "" {
		return given, command.UnusedProfileAdvice(h.url != ""), nil
	}
	return local.Url(), local.Advice, nil
}
