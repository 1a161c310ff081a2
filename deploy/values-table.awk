# Prints a chart's values.yaml as a Markdown table. A value's description is the comment above it.

function flush() {
  gsub(/docs\/[-a-z\/]+\.md(#[-a-z]+)?/, "[&](../../&)", description)
  if (value description != "") printf "| `%s` | %s | %s |\n", name, (value == "" ? "" : "`" value "`"), description
}

BEGIN {
  print "# Chart values\n"
  print "[Install with Helm](../../docs/install/helm.md) is the guide. Unknown keys and contradictory values are rejected.\n"
  print "| value | default | meaning |\n| --- | --- | --- |"
}

{
  indent = match($0, /[^ ]/) - 1
  line = substr($0, indent + 1)
  gsub(/\|/, "\\|", line)
}

line == "" { comment = ""; next }
line ~ /^#/ { comment = comment (comment == "" ? "" : " ") substr(line, 3); next }

# The items of a list, and the requests and limits of a container, belong to the row above.
name != "" && (line ~ /^- / || (indent > rowIndent && (value != "" || name ~ /resources$/))) {
  value = value (value == "" ? "" : "`<br>`") line
  next
}

{
  # The first value of a group, such as "enabled", takes the group's description if it has none.
  if (name != "" && indent > rowIndent && comment == "") comment = description
  else flush()
  colon = index(line, ":")
  path[indent] = (indent ? path[indent - 2] "." : "") substr(line, 1, colon - 1)
  name = path[indent]
  rowIndent = indent
  value = substr(line, colon + 2)
  description = comment
  comment = ""
}

END { flush() }
