// Clients of a Kubernetes API on the real client-go. They measure what users see while a part of the control plane fails.
//
// Usage: clients [-slow] [-server URL | -node NAME] KUBECONFIG. The program prints "ready" once all clients work, and exits if they
// do not.
// For an empty line on its standard input, it prints the measurements since the previous one as JSON. For the line "await", it prints
// an empty line once every client has made progress again, or after a minute.
//
// With -write, -fill, -watch or -get, the program runs one of the loads in load.go instead. With -clear, it only deletes what earlier
// clients have left behind.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"net"
	"os"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
)

const (
	writers    = 12
	informers  = 6
	writeLimit = 10 * time.Second
	startLimit = 5 * time.Minute
	// The time after which a probe sends an unanswered request again.
	probeRepeat = time.Second

	core        = "/api/v1/namespaces/default/"
	rbac        = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/"
	deployments = "/apis/apps/v1/namespaces/default/deployments"
	containers  = `"containers":[{"name":"none","image":"none.invalid/none"}]`
)

// The pauses between two requests of a client.
var (
	writeInterval = time.Second / 3
	probePause    = 100 * time.Millisecond
)

// An API server has its own connection to etcd for each kind, so the writers use several.
var kinds = []struct{ path, fields string }{
	{core + "configmaps", ""},
	{core + "secrets", ""},
	{core + "serviceaccounts", ""},
	{core + "limitranges", ""},
	{core + "podtemplates", `,"template":{"spec":{` + containers + `}}`},
	{"/apis/coordination.k8s.io/v1/namespaces/default/leases", ""},
	{rbac + "roles", ""},
	{rbac + "rolebindings", `,"roleRef":{"kind":"Role","name":"none"}`},
}

func main() {
	server := flag.String("server", "", "run only informers and a few writers, and connect them to this URL")
	node := flag.String("node", "", "only probe the kubelet of this node")
	isSlow := flag.Bool("slow", false, "write once a second, and probe the controllers twice a second")
	writeFor := flag.Duration("write", 0, "only write as fast as possible, for this long")
	mebibytes := flag.Int("fill", 0, "only create this many MiB of objects")
	watches := flag.Int("watch", 0, "only hold this many idle watches")
	uri := flag.String("get", "", "only send this request, and fail if it is refused")
	clears := flag.Bool("clear", false, "only delete the objects of earlier clients")
	if flag.Parse(); flag.NArg() != 1 {
		log.Fatal("usage: clients [-slow] [-server URL | -node NAME] KUBECONFIG")
	}
	if *isSlow {
		writeInterval, probePause = time.Second, time.Second/2
	}
	config, err := clientcmd.BuildConfigFromFlags(*server, flag.Arg(0))
	if err != nil {
		log.Fatal(err)
	}
	meter := newMeter()
	switch {
	case *clears:
		deleteLeftovers(connect(config))
		return
	case *writeFor != 0:
		measureWrites(config, *writeFor)
		return
	case *mebibytes != 0:
		fill(config, *mebibytes)
		return
	case *watches != 0:
		holdWatches(config, *watches)
		return
	case *uri != "":
		if _, err := send(connect(config).Get().RequestURI(*uri), writeLimit); err != nil {
			log.Fatal(err)
		}
		return
	case *node != "":
		go probeKubelet(connect(config), *node, meter.track("watches"))
	case *server != "":
		writeAndInform(config, writers/3, meter)
	default:
		writeAndInform(config, writers, meter)
		go probeControllerManager(connect(config), meter.track("controller_manager"))
		go probeScheduler(connect(config), meter.track("scheduler"))
	}
	if !meter.awaitProgress(startLimit) {
		log.Fatalf("not all clients work: %+v", meter.lap())
	}
	meter.lap()
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if lines.Text() == "await" {
			meter.awaitProgress(time.Minute)
			fmt.Println()
		} else if err := json.NewEncoder(os.Stdout).Encode(meter.lap()); err != nil {
			log.Fatal(err)
		}
	}
}

func writeAndInform(config *rest.Config, writers int, meter *meter) {
	for number := range writers {
		go write(connect(config), number, meter, meter.track("writers"))
	}
	for range informers {
		go inform(connect(config), meter.track("watches"))
	}
}

// connect returns a client with an HTTP/2 connection of its own. client-go shares a connection unless the dialers differ.
func connect(shared *rest.Config) *rest.RESTClient {
	config := dynamic.ConfigFor(shared)
	config.Dial = (&net.Dialer{Timeout: 30 * time.Second, KeepAlive: 30 * time.Second}).DialContext
	config.QPS = -1
	config.WarningHandler = rest.NoWarnings{}
	client, err := rest.UnversionedRESTClientFor(config)
	if err != nil {
		log.Fatal(err)
	}
	return client
}

// send sends a request once.
func send(request *rest.Request, limit time.Duration) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	return request.MaxRetries(0).DoRaw(ctx)
}

// ask sends a request again and again until one of the copies has a result, and returns that. So a probe measures its controller, and not
// a request that hangs. The earlier copies stay open, because on a slow path each may take longer than probeRepeat.
func ask(request *rest.Request) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), writeLimit)
	defer cancel()
	results := make(chan rest.Result, 1)
	for {
		attempt := *request
		go func() {
			select {
			case results <- attempt.MaxRetries(0).Do(ctx):
			default:
			}
		}()
		select {
		case result := <-results:
			return result.Raw()
		case <-time.After(probeRepeat):
		}
	}
}

// create repeats its request until the object exists.
func create(client *rest.RESTClient, path, name, fields string) {
	body := fmt.Sprintf(`{"metadata":{"name":%q}%s}`, name, fields)
	for {
		_, err := ask(client.Post().AbsPath(path).Body([]byte(body)))
		if err == nil || errors.IsAlreadyExists(err) {
			return
		}
		if errors.IsInvalid(err) || errors.IsBadRequest(err) {
			log.Fatalf("%s: %v", path, err)
		}
		time.Sleep(probePause)
	}
}

// deleteLeftovers deletes all objects of the writers' kinds in the default namespace, and the pods and events of the probes. Each run
// leaves annotations on the writers' objects, so without this a write would cost more with every run.
func deleteLeftovers(client *rest.RESTClient) {
	paths := []string{core + "pods", core + "events"}
	for _, kind := range kinds {
		paths = append(paths, kind.path)
	}
	deadline := time.Now().Add(startLimit)
	for _, path := range paths {
		poll(func() bool {
			_, err := send(client.Delete().AbsPath(path), writeLimit)
			if err != nil && time.Now().After(deadline) {
				log.Fatalf("%s: %v", path, err)
			}
			return err == nil
		})
	}
}

// write patches one object of each kind in turn. A write begins on time even if earlier ones hang.
func write(client *rest.RESTClient, number int, meter *meter, progress func()) {
	name := fmt.Sprint("writer-", number)
	ledgers := make([]ledger, len(kinds))
	for _, kind := range kinds {
		create(client, kind.path, name, kind.fields)
	}
	time.Sleep(writeInterval * time.Duration(number) / writers)
	turn := number
	for now := range time.Tick(writeInterval) {
		turn++
		patch, acknowledge := ledgers[turn%len(kinds)].begin(now)
		request := client.Patch(types.MergePatchType).AbsPath(kinds[turn%len(kinds)].path, name).Body(patch)
		end := meter.beginWrite()
		go func() {
			object, err := send(request, writeLimit)
			if err == nil {
				meter.countLost(acknowledge(object))
			}
			if end(err); err == nil {
				progress()
			}
		}()
	}
}

// inform runs an informer of the writers' ConfigMaps.
func inform(client *rest.RESTClient, progress func()) {
	configMaps := dynamic.New(client).Resource(schema.GroupVersionResource{Version: "v1", Resource: "configmaps"}).Namespace("default")
	informer := cache.NewSharedInformer(listWatch(configMaps), &unstructured.Unstructured{}, 0)
	if _, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{UpdateFunc: func(_, _ any) { progress() }}); err != nil {
		log.Fatal(err)
	}
	informer.RunWithContext(context.Background())
}

func listWatch(resource dynamic.ResourceInterface) *cache.ListWatch {
	return &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			return resource.List(ctx, options)
		},
		WatchFuncWithContext: resource.Watch,
	}
}

// probeControllerManager changes a Deployment without pods, and waits until its status has followed.
func probeControllerManager(client *rest.RESTClient, progress func()) {
	const labels = `{"probe":"true"}`
	create(client, deployments, "probe", `,"spec":{"replicas":0,"selector":{"matchLabels":`+labels+
		`},"template":{"metadata":{"labels":`+labels+`},"spec":{`+containers+`}}}`)
	var deployment struct {
		Metadata struct{ Generation int64 }
		Status   struct{ ObservedGeneration int64 }
	}
	read := func(request *rest.Request) bool {
		body, err := ask(request.AbsPath(deployments, "probe"))
		return err == nil && json.Unmarshal(body, &deployment) == nil
	}
	for {
		patch := fmt.Appendf(nil, `{"spec":{"revisionHistoryLimit":%d}}`, time.Now().UnixMilli()%1e9)
		poll(func() bool { return read(client.Patch(types.MergePatchType).Body(patch)) })
		changed := deployment.Metadata.Generation
		poll(func() bool { return read(client.Get()) && changed <= deployment.Status.ObservedGeneration })
		progress()
	}
}

// probeScheduler creates a pod that fits no node, and waits until the scheduler has reported that.
func probeScheduler(client *rest.RESTClient, progress func()) {
	for {
		name := fmt.Sprint("probe-", time.Now().UnixNano())
		create(client, core+"pods", name, `,"spec":{"nodeSelector":{"probe":"true"},`+containers+`}`)
		poll(func() bool {
			body, err := ask(client.Get().AbsPath(core+"pods", name))
			return err == nil && strings.Contains(string(body), `"reason":"Unschedulable"`)
		})
		progress()
		// A pod that stays behind does no harm.
		go send(client.Delete().AbsPath(core+"pods", name), writeLimit)
	}
}

// probeKubelet changes the pod "on-NODE" again and again, and reads whether the kubelet has reported a newer generation.
func probeKubelet(client *rest.RESTClient, node string, progress func()) {
	var pod struct {
		Status struct{ ObservedGeneration int64 }
	}
	for seen := int64(0); ; time.Sleep(2 * probePause) {
		// The deadline may only shrink. It stays decades away.
		patch := fmt.Appendf(nil, `{"spec":{"activeDeadlineSeconds":%d}}`, 2e9-time.Now().UnixMilli()/100%1e9)
		body, err := ask(client.Patch(types.MergePatchType).AbsPath(core+"pods", "on-"+node).Body(patch))
		if err == nil && json.Unmarshal(body, &pod) == nil && seen < pod.Status.ObservedGeneration {
			seen = pod.Status.ObservedGeneration
			progress()
		}
	}
}

func poll(isDone func() bool) {
	for time.Sleep(probePause); !isDone(); {
		time.Sleep(probePause)
	}
}
