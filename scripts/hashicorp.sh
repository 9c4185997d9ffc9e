#!/usr/bin/env bash
# Prints the folder with a program that `make clients` runs, downloaded once from conda-forge into $WEFT_CACHE.
# usage: hashicorp.sh nomad|terraform|vault      Terraform comes with its provider for Consul.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

case $1 in
    nomad) packages=(nomad-1.11.3-h7c397b8_0.conda:c74ba7ce3b5a9c420276cadcc49cd996f628b513d950450cf798ddc1852f7dc1) ;;
    vault) packages=(vault-2.0.1-hfc2019e_0.conda:c76ca68dffd0ef1a685e5261e1e4ab9b40afc7e45ddc599b39cd65eddaef3f95) ;;
    terraform) packages=(terraform-1.15.5-h76a2195_0.conda:d44ba975db5801a2e841c0aebfc1d6743c7010450ab38d196a259102e9cb7c1e
        terraform-provider-consul-2.23.0-h520bb56_0.conda:700a1bf2d37c179bd5e67310ee978a7b3f77677163926ef86cf3cd4bc5c4f907) ;;
    *) echo "$1: expected nomad, terraform or vault" >&2; exit 2 ;;
esac
cached=$WEFT_CACHE/${packages[-1]%%.conda:*}
if [ ! -d "$cached" ]; then
    echo "fetching $1 into $cached" >&2
    rm -rf "$cached.part"
    scripts/conda.sh "$cached.part" "${packages[@]}"
    mv "$cached.part" "$cached"
fi
echo "$cached"
