# Builds all images, and pushes them. docs/install/helm.md#build-the-images describes the variables.
#
#   REGISTRY=registry.example.com/drydock docker buildx bake --push

variable "REGISTRY" { default = "" }
variable "TAG" { default = "0.14.0" }
variable "PLATFORMS" { default = "linux/amd64" }
variable "PROFILE" { default = "release" }
variable "REVISION" { default = "unknown" }

group "default" {
  targets = ["images"]
}

target "images" {
  matrix    = { image = ["drydock-apiserver", "drydock-controller", "drydock-node-agent"] }
  name      = image
  target    = image
  platforms = split(",", PLATFORMS)
  args      = { PROFILE = PROFILE, REVISION = REVISION }
  tags      = [REGISTRY == "" ? "${image}:${TAG}" : "${regex_replace(REGISTRY, "/$", "")}/${image}:${TAG}"]

  # This stage downloads the system libraries. From the cache, a rebuild would miss their fixes.
  no-cache-filter = ["build"]
}
