package local

import (
	"fmt"
	"io"
	"net"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
)

// These ports are also in config_init.yaml.tmpl.
const (
	clusterPort = 7420
	httpsPort   = 15671
)

func configInitCommand() *cobra.Command {
	var out, standby string
	cmd := &cobra.Command{
		Use:   "init --out DIR NODE=HOST[,HOST...]...",
		Short: "Create a secure configuration for one node or a cluster",
		Long: "Write a folder for each node, to be copied to /etc/trivium. It has a configuration in which every listener\n" +
			"uses TLS and every client must log in, the certificates, and the administrator's password. NODE is a node ID.\n" +
			"The first HOST is the name or IP address at which clients and other nodes reach the node. Further ones, such as\n" +
			"that of a load balancer, are only added to its certificate.\n" +
			"\n" +
			"The command works offline. To add nodes later, run it with the same DIR. Existing files stay as they are, except\n" +
			"that the new nodes are added to cluster.join of a node that was alone.",
		Example: "  trivium config init --out prod 1=mq1.example.com 2=mq2.example.com 3=mq3.example.com\n" +
			"  trivium config init --out prod 4=10.0.0.4\n" +
			"  trivium config init --out prod --standby 9=mq9.example.com",
		Args: func(cmd *cobra.Command, args []string) error {
			if (len(args) == 0 && standby == "") || out == "" {
				return command.WrongArguments(cmd)
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if standby != "" {
				args = append(args, standby)
			}
			nodes, err := parsePlannedNodes(args)
			if err != nil {
				return err
			}
			nodes[len(nodes)-1].Standby = standby != ""

			dir, err := readConfigDir(out)
			if err != nil {
				return err
			}
			if err := dir.add(nodes); err != nil {
				return err
			}

			printNextCommands(cmd.OutOrStdout(), dir, nodes)
			return nil
		},
	}

	cmd.Flags().StringVar(&out, "out", "", "`directory` for the CA, the password and the folders of the nodes")
	cmd.Flags().StringVar(&standby, "standby", "", "also write the folder of a standby, given as `NODE=HOST`")
	return cmd
}

// plannedNode is a node whose folder is to be written. The template of trivium.yaml uses its exported names.
type plannedNode struct {
	ID      string
	Standby bool
	Join    joinList // set by configDir.add
	hosts   []string // the names in its certificate; it advertises the first
}

// Address returns the address at which others reach a port of the node.
func (n *plannedNode) Address(port int) string {
	return net.JoinHostPort(n.hosts[0], strconv.Itoa(port))
}

// Listen returns the listen address for a port. It covers all interfaces, because the advertised address may be
// translated. A node with a loopback address keeps to that.
func (n *plannedNode) Listen(port int) string {
	switch host := n.hosts[0]; {
	case command.IsLoopback(host):
		return n.Address(port)
	case strings.Contains(host, ":"):
		return fmt.Sprintf("[::]:%d", port)
	}
	return fmt.Sprintf("0.0.0.0:%d", port)
}

var hostName = regexp.MustCompile(`^[a-z0-9][a-z0-9_-]{0,62}(\.[a-z0-9][a-z0-9_-]{0,62})*$`)

// parsePlannedNodes parses arguments of the form NODE=HOST[,HOST...].
func parsePlannedNodes(args []string) (nodes []*plannedNode, err error) {
	for _, arg := range args {
		id, hosts, err := command.ParseNodeHosts(strings.ToLower(arg))
		if err != nil {
			return nil, err
		}
		if len(hosts) == 0 {
			return nil, command.Usagef("%q names no host; write it like %s=mq%[2]s.example.com", arg, id)
		}

		for i, host := range hosts {
			switch ip := net.ParseIP(strings.Trim(host, "[]")); {
			case ip.IsUnspecified(), ip == nil && !hostName.MatchString(host):
				return nil, command.Usagef("%q is not the name or IP address of a machine, without a port", host)
			case ip != nil:
				hosts[i] = ip.String()
			}
		}

		for _, other := range nodes {
			if other.ID == id {
				return nil, command.Usagef("node %s is listed twice", id)
			}
			if other.hosts[0] == hosts[0] {
				return nil, command.Usagef("the nodes %s and %s are both at %s; each needs its own address", other.ID, id, hosts[0])
			}
		}
		nodes = append(nodes, &plannedNode{ID: id, hosts: hosts})
	}
	return nodes, nil
}

// printNextCommands says how to install the folders of the added nodes, and how to reach the cluster.
func printNextCommands(w io.Writer, dir *configDir, added []*plannedNode) {
	fmt.Fprintf(
		w,
		"Keep %s safe and off the nodes. You need its %s to add nodes and to renew certificates.\n",
		command.Cell(dir.path),
		caKeyFileName,
	)

	var hosts []string
	for _, n := range dir.earlier {
		if host, _, err := net.SplitHostPort(n.Cluster.Advertise); err == nil && !n.Cluster.Standby {
			hosts = append(hosts, host)
		}
	}
	for _, n := range added {
		if !n.Standby {
			hosts = append(hosts, n.hosts[0])
		}
		fmt.Fprintf(w, "\nCopy the folder %s to %s, install the package there, and run:\n", command.Cell(dir.folder(n)), n.hosts[0])
		fmt.Fprintf(w, "  sudo install -o trivium -g trivium -m 600 %s/* %s\n", filepath.Base(dir.folder(n)), command.PackagedDir)
		fmt.Fprintln(w, "  sudo systemctl enable --now --no-block trivium")
	}

	for _, n := range dir.earlier {
		if len(n.Cluster.Join) < min(len(dir.join), enoughSeeds) {
			if n.extended {
				fmt.Fprintf(w, "\nThe file %s now lists the new nodes too. Set the same line on that node:\n", command.Cell(n.file))
			} else {
				fmt.Fprintf(w, "\nSo that it finds its cluster after the loss of a disk, set this in %s and on that node:\n",
					command.Cell(n.file))
			}
			fmt.Fprintf(w, "  join: %s\n", dir.join)
			if n.listsOnlyItself() {
				fmt.Fprintln(w, "Do not skip this. With its present list and an empty disk, that node can create a second cluster.")
			}
		}
	}

	var urls []string
	for _, host := range hosts {
		if u := "https://" + net.JoinHostPort(host, strconv.Itoa(httpsPort)); !slices.Contains(urls, u) {
			urls = append(urls, u)
		}
	}
	name := command.QuoteWord(dir.profileName())
	fmt.Fprintln(w, "\nThen run on this machine:")
	fmt.Fprintf(w, "  trivium profile set %s --url %s --ca-file %s --user admin --password-file %s\n",
		name, command.QuoteWord(strings.Join(urls, ",")), command.QuoteWord(dir.file(caFileName)),
		command.QuoteWord(dir.file(passwordFileName)))
	fmt.Fprintf(w, "  trivium profile use %s\n  trivium status\n", name)
}
