// Prints the generated regions of docs/reference/go.md as JSON. Its argument is the folder of the Go client.
package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/doc"
	"go/doc/comment"
	"go/parser"
	"go/printer"
	"go/token"
	"log"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const columns = 120

// sections has the entries of each region, in order. "Type.*" stands for all methods of a type. A group of variables or
// of untyped constants goes by its first name.
var sections = map[string]string{
	"client":      "New Config Client Client.Close",
	"locks":       "Client.WithLease LeaseOptions Work Client.Acquire AcquireOptions Lease Lease.* LeaseName Client.Get LeaseInfo Holder",
	"leaders":     "Client.Lead LeadOptions",
	"schedules":   "Client.Schedule ScheduleOptions Missed Run",
	"rate-limits": "Client.Admit Client.Wait Take Decision",
	"middleware":  "Client.RateLimit RateLimitOptions Fallback ByAddress RateLimitKey",
	"shards": `Client.Pool PoolOptions Pool Pool.Route RouteOptions Pool.Shard ShardOptions Shard Worker Pool.Stale
		Pool.Serve ServeOptions`,
	"errors": "ErrHeld Error Error.* BillingLostError LostTake",
}

// An entry is a heading of the page.
type entry struct {
	heading string
	// blocks returns the text below the heading. It may link to any entry.
	blocks func() []string
}

type reference struct {
	files   *token.FileSet
	pkg     *doc.Package
	entries map[string]entry
	// headings has the heading under which each exported name is described.
	headings map[string]string
	problems []string
}

func main() {
	log.SetFlags(0)
	r, err := read(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	regions := r.regions()
	if len(r.problems) > 0 {
		slices.Sort(r.problems)
		log.Fatal(strings.Join(r.problems, "\n"))
	}
	if err := json.NewEncoder(os.Stdout).Encode(regions); err != nil {
		log.Fatal(err)
	}
}

func read(folder string) (*reference, error) {
	r := &reference{files: token.NewFileSet(), entries: map[string]entry{}, headings: map[string]string{}}
	children, err := os.ReadDir(folder)
	if err != nil {
		return nil, err
	}
	var files []*ast.File
	for _, child := range children {
		if name := child.Name(); strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, "_test.go") {
			file, err := parser.ParseFile(r.files, filepath.Join(folder, name), nil, parser.ParseComments)
			if err != nil {
				return nil, err
			}
			files = append(files, file)
		}
	}
	if r.pkg, err = doc.NewFromFiles(r.files, files, "leasehold.invalid/leasehold"); err != nil {
		return nil, err
	}
	r.addFuncs(r.pkg.Funcs)
	for _, group := range slices.Concat(r.pkg.Consts, r.pkg.Vars) {
		heading := fmt.Sprintf("%s %s and others", group.Decl.Tok, group.Names[0])
		r.add(heading, group.Names, func() []string { return r.values(group) })
	}
	for _, t := range r.pkg.Types {
		names := []string{t.Name}
		for _, group := range slices.Concat(t.Consts, t.Vars) {
			names = append(names, group.Names...)
		}
		r.add("type "+t.Name, names, func() []string { return r.typeBlocks(t) })
		r.addFuncs(slices.Concat(t.Funcs, t.Methods))
	}
	return r, nil
}

// add adds an entry that describes the names, and goes by the first of them.
func (r *reference) add(heading string, names []string, blocks func() []string) {
	r.entries[names[0]] = entry{heading, blocks}
	for _, name := range names {
		r.headings[name] = heading
	}
}

func (r *reference) addFuncs(funcs []*doc.Func) {
	for _, f := range funcs {
		name, heading := f.Name, "func "+f.Name
		if f.Recv != "" {
			if f.Name == "Error" { // It only implements the error interface.
				continue
			}
			name = strings.TrimPrefix(f.Recv, "*") + "." + f.Name
			heading = name
		}
		r.add(heading, []string{name}, func() []string {
			return []string{fenced(r.code(&ast.FuncDecl{Recv: f.Decl.Recv, Name: f.Decl.Name, Type: f.Decl.Type})), r.prose(name, f.Doc)}
		})
	}
}

func (r *reference) regions() map[string]string {
	regions, places := map[string]string{}, map[string]int{}
	all := slices.Sorted(maps.Keys(r.entries))
	for region, section := range sections {
		var blocks []string
		for pattern := range strings.FieldsSeq(section) {
			before := len(blocks)
			for _, name := range all {
				if prefix, isWildcard := strings.CutSuffix(pattern, "*"); name == pattern || isWildcard && strings.HasPrefix(name, prefix) {
					places[name]++
					blocks = slices.Concat(blocks, []string{"### " + r.entries[name].heading}, r.entries[name].blocks())
				}
			}
			if len(blocks) == before {
				r.problems = append(r.problems, "sections has "+pattern+", which is not exported")
			}
		}
		regions[region] = strings.Join(slices.DeleteFunc(blocks, func(block string) bool { return block == "" }), "\n\n")
	}
	for _, name := range all {
		if places[name] != 1 {
			r.problems = append(r.problems, name+" needs one place in the sections of go-reference/main.go")
		}
	}
	return regions
}

func (r *reference) typeBlocks(t *doc.Type) []string {
	spec := t.Decl.Specs[0].(*ast.TypeSpec)
	structure, isStruct := spec.Type.(*ast.StructType)
	var blocks, items []string
	if isStruct {
		for _, field := range structure.Fields.List {
			items = append(items, r.item(t.Name+".", field.Names, r.code(field.Type), field.Doc.Text()+field.Comment.Text()))
		}
	} else {
		blocks = append(blocks, fenced("type "+t.Name+" "+r.code(spec.Type)))
	}
	blocks = append(blocks, r.prose(t.Name, t.Doc), strings.Join(items, "\n"))
	for _, group := range slices.Concat(t.Consts, t.Vars) {
		blocks = append(blocks, r.values(group)...)
	}
	return blocks
}

// values lists a group of constants or variables. Each needs its own comment, and the group may have one.
func (r *reference) values(group *doc.Value) []string {
	var items []string
	for _, spec := range group.Decl.Specs {
		value := spec.(*ast.ValueSpec)
		text := value.Doc.Text() + value.Comment.Text()
		if len(group.Decl.Specs) == 1 {
			return []string{r.item("", value.Names, "", group.Doc+text)}
		}
		items = append(items, r.item("", value.Names, "", text))
	}
	return []string{r.markdown(group.Doc), strings.Join(items, "\n")}
}

// item describes fields or values that share a comment. An embedded field has only a type.
func (r *reference) item(owner string, names []*ast.Ident, kind, text string) string {
	var words []string
	for _, name := range names {
		words = append(words, name.Name)
	}
	name := cmp.Or(strings.Join(words, ", "), kind)
	label := "- `" + name + "`"
	if kind != "" && kind != name {
		label += " (`" + kind + "`)"
	}
	description := r.prose(owner+name, text)
	if rest, startsWithName := strings.CutPrefix(description, name+" "); startsWithName {
		return wrap(label+" "+rest, "  ")
	}
	return wrap(label+": "+description, "  ")
}

func (r *reference) prose(name, text string) string {
	if text == "" {
		r.problems = append(r.problems, name+" has no description")
	}
	return r.markdown(text)
}

func (r *reference) markdown(text string) string {
	parser := r.pkg.Parser()
	// The package's own lookup knows no fields, as in [AcquireOptions.TTL].
	parser.LookupSym = func(receiver, name string) bool { return r.headingOf(receiver, name) != "" }
	printer := comment.Printer{DocLinkURL: func(link *comment.DocLink) string {
		if link.ImportPath != "" {
			return link.DefaultURL("https://pkg.go.dev")
		}
		return "#" + strings.NewReplacer(" ", "-", ".", "").Replace(strings.ToLower(r.headingOf(link.Recv, link.Name)))
	}}
	var blocks []string
	for block := range strings.SplitSeq(strings.TrimSpace(string(printer.Markdown(parser.Parse(text)))), "\n\n") {
		if !strings.Contains(block, "\n") { // A paragraph is one line. Lists and code have several.
			block = wrap(strings.ReplaceAll(block, `\_`, "_"), "")
		}
		blocks = append(blocks, block)
	}
	return strings.Join(blocks, "\n\n")
}

// headingOf returns the heading of a name or a method. For a field, it returns that of its type.
func (r *reference) headingOf(receiver, name string) string {
	if receiver == "" {
		return r.headings[name]
	}
	if heading, isMethod := r.headings[receiver+"."+name]; isMethod {
		return heading
	}
	return r.headings[receiver]
}

func (r *reference) code(node ast.Node) string {
	var text strings.Builder
	if err := printer.Fprint(&text, r.files, node); err != nil {
		log.Fatal(err)
	}
	return text.String()
}

func fenced(code string) string { return "```text syntax\n" + code + "\n```" }

// wrap fills lines with the words of text, and indents all but the first.
func wrap(text, indent string) string {
	var lines []string
	for _, word := range strings.Fields(text) {
		switch last := len(lines) - 1; {
		case last < 0:
			lines = append(lines, word)
		case len(lines[last])+len(word) < columns:
			lines[last] += " " + word
		default:
			lines = append(lines, indent+word)
		}
	}
	return strings.Join(lines, "\n")
}
