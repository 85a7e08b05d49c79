// Runs all cases of h2spec against a port on loopback, and prints one line for each case:
// its id, a tab, and "passed", "skipped" or the reason why it failed.
//
// h2spec's own command prints only a tree without ids. That tree goes to standard error here.
package main

import (
	"flag"
	"fmt"
	"os"
	"time"

	"github.com/summerwind/h2spec/config"
	"github.com/summerwind/h2spec/generic"
	"github.com/summerwind/h2spec/hpack"
	"github.com/summerwind/h2spec/http2"
	"github.com/summerwind/h2spec/spec"
)

func main() {
	settings := config.Config{
		Host:         "127.0.0.1",
		Strict:       true,
		Insecure:     true,             // The certificate of a test cluster is self-signed.
		MaxHeaderLen: 4000,             // h2spec's default.
		Timeout:      10 * time.Second, // Only a failing case waits this long for a frame.
	}
	flag.IntVar(&settings.Port, "port", 0, "the server's port")
	flag.StringVar(&settings.Path, "path", "/", "the path of all requests")
	flag.BoolVar(&settings.TLS, "tls", false, "connect with TLS")
	flag.Parse()
	if settings.Port == 0 {
		flag.Usage()
		os.Exit(2)
	}

	results := os.Stdout
	os.Stdout = os.Stderr
	for _, group := range []*spec.TestGroup{generic.Spec(), http2.Spec(), hpack.Spec()} {
		group.Test(&settings)
		report(results, group)
	}
}

func report(out *os.File, group *spec.TestGroup) {
	for _, test := range append(group.Tests, group.StrictTests...) {
		verdict := "passed"
		if test.Result.Skipped {
			verdict = "skipped"
		} else if test.Result.Failed {
			verdict = fmt.Sprintf("%s: %q", test.Desc, test.Result.Error)
		}
		fmt.Fprintf(out, "%s/%d\t%s\n", group.ID(), test.Result.Sequence, verdict)
	}
	for _, inner := range group.Groups {
		report(out, inner)
	}
}
