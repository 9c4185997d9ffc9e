-- Whether a certificate's subject names one of `holders`, a string of sorted keys with 16 digits each.
local find, sub, floor = string.find, string.sub, math.floor

-- A compiler needs executable memory, which a hardened service may be denied.
jit.off()

function envoy_match(name)
  local _, before = find(name, "OU=", 1, true)
  if not before then
    return false
  end

  local wanted = sub(name, before + 1, before + 16)
  local low, high = 1, #holders / 16
  while low <= high do
    local middle = floor((low + high) / 2)
    local key = sub(holders, middle * 16 - 15, middle * 16)
    if key == wanted then
      return true
    elseif key < wanted then
      low = middle + 1
    else
      high = middle - 1
    end
  end
  return false
end
